"""etcd's v3 API over gRPC and JSON, which lets etcd clients use uring.

Start with ``method_table.py``, which lists every RPC.  As in the REST and WebSocket APIs, each
handler is a function that takes the engine.  The message types are in
:mod:`uring.core.etcd_protocol`.
"""
