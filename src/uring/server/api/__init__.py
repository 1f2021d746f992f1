"""The client-facing APIs: REST, WebSocket, the etcd API and the dashboard.

Start with ``site.py``.  Every request reaches the node through
``request_handlers/auth/authorization.py``, which enforces token permissions.
"""

import os

# Enable autobahn's native extension, which triples the WebSocket message rate.  The variable is set
# here because autobahn only reads it at import time.
os.environ.setdefault("AUTOBAHN_USE_NVX", "1")
