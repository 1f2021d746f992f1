"""The formats of etcd's API, for the side that serves it and for the side that calls it.

Start with ``messages.py``, which lists every message.  ``encoding.py`` turns them into Protocol
Buffers and JSON, and ``http2_frames.py`` has the frames that carry gRPC.
"""
