"""``uring doctor``: finds out what is wrong with a cluster, and what to do about it.

Start with ``command.py``.  ``probe.py`` asks nodes, and ``local_node.py`` examines a node's ports
and files on this machine.  :mod:`uring.diagnosis` derives the findings, which ``report.py`` prints.
"""
