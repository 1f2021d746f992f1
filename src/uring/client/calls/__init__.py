"""The client's methods that are single requests, as opposed to its locks, jobs and workers.

Start with ``keys.py``, which has the calls for keys, transactions and leases.  ``cluster.py`` has
those for operators.  All of them send their requests through :mod:`uring.client.transport`.
"""
