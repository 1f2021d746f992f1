"""A client for etcd's gRPC API, used by the engine and by ``uring copy``.  It needs no Twisted.

Start with ``channel.py``, which chooses an etcd member and retries calls.  ``login.py`` gets its
auth token, and ``identity.py`` checks that the member belongs to the known cluster.
``connection.py`` speaks HTTP/2 to one member, and ``errors.py`` classifies etcd's errors.
"""
