"""The work of the child process, which alone opens live files.

- Start with ``capture.py``, which runs a pass.  ``listing.py`` finds the files.  ``file_set.py``,
  ``databases.py`` and ``independent_files.py`` each copy one kind to ``scratch.py``, and add it to
  ``contents.py``.
- ``live_database.py`` copies a database, with ``sqlite_locks.py``.  ``copied_database.py`` recovers
  and checks the copy.  ``mirrors.py`` keeps a large one for the next pass, and finds its changes
  with ``write_ahead_log.py``.
- ``owned_vnode.py`` keeps what one ownership knows.  ``basis.py`` reads the newest manifest, and
  ``draft.py`` stores the copies, and publishes its successor.  ``pruning.py`` deletes old ones, by
  the time of ``backup_clock.py``.
- ``identity.py`` makes sure that this is the right backup, and ``claim.py`` that no other cluster
  uses it.  ``sequence.py`` makes sure that no other copy of this disk does.
- ``downloader.py`` reads the vnodes that the worker must load.
"""
