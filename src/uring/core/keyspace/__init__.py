"""The replicated state: keys, their values and history, leases, and transactions.

Start with ``state_machine.py``, which applies the commands in the Raft log.  Every node runs this
code on the same log and must reach the same state, so all of it is deterministic.

The first byte of a key in the state says which module describes its record.  Numbers are big-endian
and have 64 bits, unless that module says otherwise.

- ``k``, ``s``: clients' keys and system keys (``records.py``).
- ``c``, ``f``, ``h``, ``r``: the history and the current revision (``history.py``).
- ``a``, ``l``, ``n``: leases (``leases.py``).
- ``i``, ``j``, ``o``, ``q``, ``u``: recent requests (``idempotency.py``).
- ``b``, ``p``: applied and postponed batches, by node ID and disk (``batch_deduplication.py``).
- ``v``: the revision at which the access tokens last changed (``keys.py``).
- ``m``: when each member joined (``raft_node/members/join_history.py``).
- ``e``: the earlier clusters that this one has replaced (``raft_node/members/succession.py``).

Nodes that have applied the same entries have identical records, except for ``h`` and compacted
changes.  Each node deletes compacted changes after its next flush, and snapshots and backups omit
them.
"""
