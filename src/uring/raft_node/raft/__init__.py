"""Raft consensus as a deterministic core without a clock, a disk, a network or threads.

Start with ``rawnode.py``.

The owner of a :class:`~uring.raft_node.raft.rawnode.RawNode` feeds it ticks, messages and
proposals, and takes one :class:`~uring.raft_node.raft.ready.Ready` at a time.  The parts of a Ready
are processed in parallel (thesis 10.2.1):

- ``messages`` are sent at once; after sending an InstallSnapshot call ``report_snapshot``.
- ``append`` is written in one atomic batch: the snapshot, then the entries and the hard state.
  Batches are written in order.  When one is durable, its responses are delivered: votes and
  acknowledgements, which depend on it.
- ``apply`` is applied in order, with ``apply_conf_change`` for each membership change; then its
  responses are delivered.
- ``read_states`` are answered when the state machine has applied their index.
"""
