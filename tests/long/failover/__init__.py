"""Measurements of failover times: ``tox -e long -- failover``.

The test covers the three clients, REST, ``uring put`` and the witness. Traffic passes through
relays on the loopback interface. There are three parts:

- ``faults``: followers or the leader are paused, lose all packets, or are cut off. Then all nodes
  pause for longer than a TTL. Use ``--nodes`` and ``--only TEXT`` to select cases.
- ``slow``: a client transfers 600 kB at 1 Mbit/s with an 80 ms round trip. The client must neither
  switch nodes nor lose a lock with a 2 s TTL.
- ``load``: the cluster runs under load for ``--minutes`` minutes, without faults. If any client
  switches nodes, the run fails and prints the reason and the nodes' logs.
"""
