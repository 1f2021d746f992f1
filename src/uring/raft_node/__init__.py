"""One member of the Raft cluster.

Start with ``node.py``, which passes time to the components.  ``components.py`` creates them, and
they share the data in ``context.py``.  ``raft_loop.py`` drives the Raft core, ``peer_events.py``
receives the messages of other members, and ``engine.py`` the requests of the APIs.
"""
