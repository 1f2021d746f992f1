"""The wire formats of etcd's API, shared by uring's etcd server and its etcd client.

Start with ``messages.py``, which declares every message.  ``schema.py`` turns the declarations into
the protobuf package's classes, and ``encoding.py`` adds limits and JSON.  ``http2_frames.py``
defines the HTTP/2 frames that carry gRPC.
"""
