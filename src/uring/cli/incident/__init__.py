"""Helpers for ``uring incident``, which reports a cluster's recent history for a postmortem.

Start with ``report.py``, which merges all nodes' timelines and warnings.  ``formats.py`` renders
the report as text, or as a single HTML file based on ``page.html``.
"""
