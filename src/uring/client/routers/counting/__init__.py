"""Shows operators what a router's worker does.  Nothing here affects who owns a key.

A router forwards each request from the *worker* process that has received it, its *entry*, to the
worker that owns its key.  Each worker publishes a *report* in the cluster.  That has its request
counts by *route* (such as local, forwarded or failed), its longest *stall* of the event loop, and
*notices*, which are hints at a mistake in the setup.

Start with ``monitor.py``, which publishes the report.  ``traffic.py`` counts the requests,
``recent.py`` keeps the last minute's figures, and ``mistakes.py`` recognizes the usual mistakes.
``watchdog.py`` finds the code that blocks the event loop.
"""
