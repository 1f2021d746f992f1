"""The nodes' part of the ASGI ``Router``, whose workers decide among themselves who owns a key.

Start with ``secret.py``, the only thing that workers need.  The rest is for operators:
``owners.py`` finds a key's owner, and ``summary.py`` describes a router from its ``workers.py``,
their ``key_counts.py`` and their ``reports.py``.  The summaries of rings use those reports too.
"""
