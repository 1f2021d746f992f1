"""The ways in which clients reach a node: REST, WebSocket, etcd's API and the dashboard.

Start with ``site.py``.  All requests reach the node through ``authorization.py``, which checks
tokens.
"""

import os

# Autobahn reads this once, at its import: its native extension triples the message rate.
os.environ.setdefault("AUTOBAHN_USE_NVX", "1")
