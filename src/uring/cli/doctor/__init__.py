"""The helpers of ``uring doctor``.

Start with ``report.py``, which prints the findings of :mod:`uring.core.diagnosis`.
``local_node.py`` examines a node's ports and files on this machine.
"""
