"""A ring's backup beside live SQLite databases: ``tox -e databases``.  It needs Linux.

- ``harmless``: an application closes a database, and renames it, copies it, replaces it, creates it
  again or changes its journal mode.  The result must be the same as without a backup, beside a real
  worker, and beside a copier that is paused at each of its lines.  To show that the check works,
  it must find harm beside a worker of 0.13.0, which needs git's history.
- ``copies``: copies beside busy, overlapping, vacuuming and killed writers must be intact, and have
  every earlier commit.  The same check must find planted bugs.
- ``states``: the same for the states that passes make from a mirror, and for their manifests.
- ``extensions``: virtual tables, custom functions, collations and newer syntax raise no false
  alarm, and are restored whole.  Real damage is named, and the last good state is kept.

Except in ``copies``, every database has a mirror, however small it is.

The applications use both versions of SQLite in ``libraries.py``, and the backup uses Python's.
``ledger.py`` is the database that ``application.py`` and ``writers.py`` use.  ``site.py`` starts
``worker.py``, and ``paused_copier.py`` stands in for its child.
"""

RING = "databases"
KEEP_SECONDS = 1
