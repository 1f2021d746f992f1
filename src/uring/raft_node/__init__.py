"""One member of the Raft cluster.

Start with ``components.py``, which creates the node's components.  ``context.py`` holds the data
that they share.  ``Node`` in ``node.py`` extends ``Components``: it starts, stops and ticks them,
and creates what drives them: ``engine.py`` for requests from the APIs, ``peer_events.py`` for
messages from other members, and ``raft_loop.py`` for the Raft core's work.

The components are built on three subpackages:

- ``raft``: the consensus algorithm, without any I/O.  Comments call it the Raft core.
- ``store``: the data directory, which holds the Raft log and the replicated state.
- ``peers``: the connections between nodes, and the messages that they carry.

The subpackages ``requests``, ``members``, ``maintenance``, ``monitoring`` and ``backup`` group the
components by topic.  ``format1`` converts data directories and backups from storage format 1.

"Thesis" in a comment refers to Diego Ongaro's dissertation on Raft.
"""
