"""Describes the Python API in Markdown, from signatures and docstrings.

Start with ``contents.py``, which lists the names on each page.  ``sections.py`` writes them out.
"""
