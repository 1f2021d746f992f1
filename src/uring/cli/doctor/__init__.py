"""``uring doctor``: finds out what is wrong with a cluster, and what to do about it.

- ``probe`` asks nodes; ``local_node`` examines a node's ports and files on this machine.
- :mod:`uring.diagnosis` derives the findings.
- ``command`` is the command; ``report`` prints.
"""
