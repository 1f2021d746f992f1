"""A node's data directory: a journal, and a LevelDB database with the state and the Raft log.

Start with ``state.py`` and ``log.py``.  ``README.md`` explains how the other files fit together.
``docs/internals/disk.md`` lists every key, and describes what survives a crash.
"""
