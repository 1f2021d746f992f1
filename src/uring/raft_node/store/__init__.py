"""A node's data directory: a journal, and a LevelDB database with the state and the Raft log.

Start with ``state.py`` and ``log.py``.  ``README.md`` explains how the other files fit together.
``records.py`` lists the keys, and ``docs/internals/disk.md`` describes what survives a crash.
"""
