"""One member of the Raft cluster.

Start with ``node.py``, which starts and stops the node and ticks its components.  ``components.py``
creates the components, and ``context.py`` holds the data that they share.  ``raft_loop.py`` drives
the Raft core, ``peer_events.py`` handles messages from other members, and ``engine.py`` handles
requests from the APIs.

The components are built on three subpackages:

- ``raft``: the consensus algorithm, without any I/O.  Comments call it the Raft core.
- ``store``: the data directory, which holds the Raft log and the replicated state.
- ``peers``: the connections between nodes, and the messages that they carry.

The subpackages ``requests``, ``members``, ``maintenance``, ``monitoring`` and ``backup`` group the
components by topic.  ``format1`` converts data directories and backups from storage format 1.

"Thesis" in a comment refers to Diego Ongaro's dissertation on Raft.
"""
