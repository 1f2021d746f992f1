"""Backs up the files of a ``FolderStorage``, and restores them.

docs/internals/ring-backups.md has the format and the rules.  Start with ``records.py``, which
defines the format, and ``folder.py``, which finds, reads and writes its files.

In the worker:

- ``worker_backup.py`` starts and stops the backup, and reports its age.  ``options.py`` checks the
  arguments.
- ``rounds.py`` decides in a thread which vnode gets a pass, and whether that pass counts.
- ``child.py`` sends the requests of ``messages.py`` to the child process, and kills it if it hangs.
  ``process.py`` starts it.

In the child process, which alone opens live files:

- ``copier.py`` answers the requests.  ``identity.py`` makes sure that it has the right folder.
- ``capture.py`` copies what has changed.  ``listing.py`` tells databases from other files, and
  ``live_files.py`` copies one of either kind.
- ``draft.py`` stores the copies, and publishes their manifest.  ``pruning.py`` deletes old ones.

In ``uring ring restore``:

- ``history.py`` chooses a vnode's manifest.  ``restoring.py`` verifies and writes its files, and
  ``target.py`` makes all of them appear together.
"""
