"""etcd's v3 API, as gRPC and as JSON, so that etcd's clients can use uring.

Start with ``method_table.py``, which lists all calls.  Like those of REST and WebSocket, they are
functions of the engine.  The messages are in :mod:`uring.core.etcd_protocol`.
"""
