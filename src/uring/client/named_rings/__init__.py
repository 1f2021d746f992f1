"""``client.ring``: workers that store their own data, and hand vnodes over to each other.

Start with ``ring.py`` and ``worker.py``, the public classes.  docs/internals/rings.md explains the
protocol.

- ``rules.py`` decides what a worker does with a vnode, and whether it may delete a copy.
  ``custodian.py`` carries that out, and ``listing.py`` tells the cluster about the copies.
  ``data_search.py`` finds the data that has no mark, such as restored files.
- ``handoffs.py`` schedules transfers, and ``drains.py`` their waits for open blocks.  ``sender.py``
  and ``receiver.py`` are a transfer's two ends, which talk through ``channel.py``.
  ``restarts.py`` limits their waits for files that are in use.
- ``port.py`` accepts other workers, once they have passed ``handshake.py``.  Routers use both, too.
- ``gates.py`` counts the open ``serving`` blocks, and ``serving.py`` admits or refuses new ones.
- ``joining.py`` and ``membership.py`` keep the worker in the ring, and ``follower.py`` watches the
  ring's state.
- ``router_hooks.py`` is how ``RingRouter`` plugs in.
- ``directory.py`` has the worker's marks, and ``storage.py`` calls the program's storage.
  ``folders`` has a ready-made one, which finds its worker through ``storage_links.py``.

``RingMember``, the worker of the ring "mring", is in :mod:`uring.client.mring`.
"""
