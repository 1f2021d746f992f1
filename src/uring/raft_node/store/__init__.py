"""The data directory: the journal, and a LevelDB database with the state and the log.

Start with ``state.py`` and ``log.py``.  ``README.md`` says how the other files work together, and
``docs/internals/disk.md`` lists every key, and what remains after a crash.
"""
