"""Helpers for ``uring export`` and ``uring import``.

Start with ``file_format.py``, which defines the records that both commands use.
"""
