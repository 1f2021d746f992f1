"""Raft consensus as a deterministic core without a clock, a disk, a network or threads.

Start with ``rawnode.py``.  In comments, "paper" is "In Search of an Understandable Consensus
Algorithm" (extended version), and "thesis" is Diego Ongaro's dissertation.  Figure numbers refer to
the paper.

The owner of a :class:`~uring.raft_node.raft.rawnode.RawNode` feeds it ticks, messages and
proposals, and takes the resulting work from it in batches of type
:class:`~uring.raft_node.raft.ready.Ready`.  The owner processes the parts of a Ready in parallel
(thesis 10.2.1):

- Send ``messages`` immediately.  After sending an InstallSnapshot, call ``report_snapshot``.
- Write ``append`` in one atomic batch: the snapshot, then the entries and the hard state.  Write
  batches in order.  Deliver a batch's responses (votes and acknowledgements) only once the batch is
  durable.
- Apply the entries of ``apply`` in order, calling ``apply_conf_change`` for each membership change.
  Then deliver its responses.
- Serve each read in ``read_states`` once the state machine has applied the read's index.
"""
