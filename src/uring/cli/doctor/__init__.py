"""Helpers for ``uring doctor``.

Start with ``report.py``, which prints the findings from :mod:`uring.core.diagnosis`.
``local_node.py`` checks the ports and files of a node on this machine.
"""
