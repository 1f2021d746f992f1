"""The names that programs import from the same module as their ``Client``.

Start with ``shared_names.py``.  At run time, :mod:`uring.client` imports each name on its first
use, so only ``errors.py`` is more than a list for type checkers.
"""
