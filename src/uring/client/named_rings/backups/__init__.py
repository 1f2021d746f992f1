"""Backs up the files of a ``FolderStorage``, and restores them.

docs/internals/ring-backups.md has the format and the rules.  Start with ``records.py``, which
defines the format, and ``folder.py``, which finds, reads and writes its files.

In the worker:

- ``worker_backup.py`` starts and stops the backup, and reports its age.  ``options.py`` and
  ``patterns.py`` check the arguments.  ``absence.py`` reports that there is no backup.
- ``rounds.py`` decides in a thread which vnode gets a pass, and whether that pass counts.
  ``inbox.py`` has what other threads tell it, and ``status.py`` what it tells them.
- ``child.py`` sends the requests of ``messages.py`` to the child process, and kills it if it hangs.
  ``process.py`` starts it.

In the child process, which alone opens live files:

- ``copier.py`` answers the requests.  ``identity.py`` makes sure that it has the right folder, and
  ``claim.py`` that no other cluster uses it.
- ``capture.py`` runs a pass.  ``listing.py`` finds the files.  ``file_set.py``, ``databases.py``
  and ``independent_files.py`` each copy one kind to ``scratch.py``, and add it to ``contents.py``.
- ``live_database.py`` copies a database, with ``sqlite_locks.py``.  ``copied_database.py`` recovers
  and checks the copy.
- ``draft.py`` stores the copies, and publishes their manifest.  ``pruning.py`` deletes old ones, by
  the time of ``backup_clock.py``.

In ``uring ring restore``:

- ``history.py`` chooses a vnode's manifest.  ``restoring.py`` verifies and writes its files, and
  ``target.py`` makes all of them appear together.
"""
