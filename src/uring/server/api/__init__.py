"""The client-facing APIs: REST, WebSocket, the etcd API and the dashboard.

Start with ``site.py``.  Every request reaches the node through
``request_handlers/auth/authorization.py``, which enforces token permissions.
"""
