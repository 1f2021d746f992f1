"""``uring incident``: the recent history of a cluster, for the post-mortem.

Start with ``report.py``, which merges the timelines and warnings of all nodes.  ``formats.py``
prints the report as text, or as one HTML file (``page.html``).
"""
