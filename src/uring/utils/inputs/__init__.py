"""Parses user-written input: files in any common encoding, paths, durations and sizes.

Start with ``files.py``.  The client also uses this package, so it must depend only on the standard
library.
"""
