"""Loads vnodes from the ring's backup, as an operator has ordered.

Start with ``loads.py``.  ``source.py`` has its interface to the files, which
``backups/worker/folder_source.py`` implements.  ``closing.py`` ends the requests before a rollback,
``new_ring.py`` keeps a lost ring's successor closed, and ``replaced_files.py`` lists and deletes
what loads have set aside.
"""
