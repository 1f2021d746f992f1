"""Reads what people write: files in any usual encoding, paths, durations and sizes.

Start with ``files.py``.  The clients use this package too, so it needs only the standard library.
"""
