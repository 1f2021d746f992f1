"""Backs up the files of a ``FolderStorage``, and restores them.

docs/internals/ring-backups.md has the format and the rules.  Start with ``records.py``, which
defines the format, and ``layout.py``, which finds and reads its files.

- ``worker`` decides what is backed up, and when.  ``options.py`` and ``patterns.py`` check its
  arguments.
- ``copier.py`` is the worker's child process, which answers the requests of ``messages.py`` with
  the help of ``child``.
- ``reading`` restores and verifies, for that process and for the commands.
- ``stores`` has the folder and the bucket, behind one interface.
"""
