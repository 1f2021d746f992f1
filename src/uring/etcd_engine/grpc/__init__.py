"""A client of etcd's gRPC API, for the engine and for ``uring copy``.  It needs no Twisted.

Start with ``channel.py``, which chooses a member, logs in, and repeats calls.  ``connection.py``
speaks HTTP/2 to one member, and ``errors.py`` says what each error of etcd means.
"""
