"""The helpers of ``uring export`` and ``uring import``.

Start with ``file_format.py``.
"""
