"""An alias of a documented module.  New programs use :mod:`uring.testing`.

Start with ``node.py``.
"""
