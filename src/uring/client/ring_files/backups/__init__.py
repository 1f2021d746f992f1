"""Backs up the files of a ``FolderStorage``, and restores them.

The work is divided between two processes.  Closing a file releases all of a process's SQLite locks
on it, and a mount can hang, so a worker opens neither a live file nor its backup.  It only decides
what is backed up, and a child process does the copying.

A changed file goes through these steps:

1. ``worker_process/rounds.py`` asks for a pass of its vnode, through ``child_connection.py``,
   unless ``child_process/idle_vnodes.py`` has found the vnode unchanged.
2. ``child_process/main.py`` receives the request, once ``identity.py`` has approved the backup.
3. ``capture.py`` notices the change, and copies the file to ``scratch.py``.  For a database, it
   uses ``sqlite_copies.py``, and for a large, busy one, ``patching.py``.
4. ``manifests.py`` stores the new chunks, and publishes the vnode's next manifest.  It writes the
   records of ``shared/format.py`` through ``shared/stores.py``.

Start with ``shared/format.py``.  docs/internals/rings.md has the rules and their reasons.
"""
