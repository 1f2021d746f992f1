"""``client.ring``: workers that store their own data, and hand vnodes over to each other.

Start with ``ring.py`` and ``worker.py``, the public classes.  docs/internals/rings.md explains the
protocol.

- ``rules.py`` decides what a worker does with a vnode, and whether it may delete a copy.
  ``copies`` carries that out.
- ``transfers`` moves vnodes, and ``serving`` keeps the program out of them meanwhile.
- ``membership`` keeps the worker in the ring, and ``follower.py`` watches the ring's state.
- ``directory`` has the worker's marks, and ``storage`` calls the program's storage.  ``folders`` is
  a ready-made one, and ``backups`` backs its files up.  ``storage_watch.py`` reports a lost root or
  a full disk.
- ``orders`` loads vnodes from that backup.
- ``router_hooks.py`` is how ``RingRouter`` plugs in.

``RingMember``, the worker of the ring "mring", is in :mod:`uring.client.mring`.
"""
