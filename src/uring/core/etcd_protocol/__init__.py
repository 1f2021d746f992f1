"""The wire formats of etcd's API, shared by uring's etcd server and its etcd client.

Start with ``messages.py``, which defines every message.  ``encoding.py`` converts messages to and
from Protocol Buffers and JSON.  ``http2_frames.py`` defines the HTTP/2 frames that carry gRPC.
"""
