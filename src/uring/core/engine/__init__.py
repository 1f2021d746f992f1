"""The interface between a node and its APIs.

Start with ``interface.py``, which lists every call.  A node implements it, and so does the engine
on etcd.
"""
