"""Converts data directories and backups of format 1 (docs/reference/format-1.md).

This package is imported only when such data is found.  Start with ``directories.py``; it and
``backups.py`` are the interface.  Format 1 never changes again, so its limits and rules are stated
here, and are not taken from the packages that a running node uses.
"""
