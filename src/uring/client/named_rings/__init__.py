"""``client.ring``: workers that store their own data, and hand vnodes over to each other.

Start with ``ring.py`` and ``worker.py``, the public classes.  docs/internals/rings.md explains the
protocol.

- ``rules.py`` decides what a worker does with a vnode, and ``custodian.py`` carries that out.
- ``handoffs.py`` schedules transfers.  ``sender.py`` and ``receiver.py`` are their two ends, which
  talk through ``channel.py``.
- ``gates.py`` counts the open ``serving`` blocks, and ``serving.py`` admits or refuses new ones.
- ``membership.py`` keeps the worker in the ring, and ``follower.py`` watches the ring's state.
- ``directory.py`` has the worker's marks, and ``storage.py`` calls the program's storage.

``RingMember``, the worker of the ring "mring", is in :mod:`uring.client.ring`.
"""
