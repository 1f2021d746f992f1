"""Documented module paths, such as ``uring.recover``, whose code is in other packages.

This folder is on ``uring.__path__``, so its modules are imported as if they were one level up.
Type checkers ignore ``__path__``, so the wheels have them there.  Start with ``recover.py``.
"""
