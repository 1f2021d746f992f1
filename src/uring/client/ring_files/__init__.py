"""``FolderStorage``, which keeps a ring's data in files, and the backup of those files.

A *ring* divides keys into numbered shards, its *vnodes*.  Each vnode has one *owner*, a *worker*
process that serves it under a lease and a fencing *token*, until it *moves* to another worker.

- A worker's *root* has a folder for each of its vnodes.  Their files are *live*: the application
  may be writing to them.  The worker's *directory* is another folder, for uring's own state.
- In a move, the sender *dumps* a vnode's folder as *pieces*, which are messages of about 1 MiB.
- A SQLite database's *sidecars* are its write-ahead *log*, that log's *index*, and its journal.
- A file's *status* is its ``stat`` result, which shows whether it has changed.

The backup is in a *store*: a shared folder, or an S3 bucket.  Its *header* file identifies it.

- A *manifest* is a numbered file that lists one *state* of a vnode, with an *entry* for each file
  or subfolder.  The files' content is in *chunks* of up to 1 MiB, which the states share.
- A *pass* backs up one vnode.  It *stages* the new chunks and the next manifest, and then
  *publishes* that by creating its file, which fails if another worker has taken its number.
  The worker leaves this to its *child* process.
- A *round* gives a pass to each of a worker's vnodes that may have changed.  It then writes the
  worker's *progress record*, which says up to what time each vnode is backed up.  The backup's
  *age* is how long ago the earliest of those times was.
- A pass copies each database on its own, and each *independent* file (``backup_independent``) too.
  All other files form the *set*, which is copied as a whole.  A file that a pass could not copy is
  *stale*, and keeps its previous entry.  A pass without stale files is *complete*.
- A *mirror* is a local copy of a large, busy database, which passes keep up to date.  A *patch* is
  a chunk that holds only the 4 KiB *blocks* of a mirror that have changed.
- A *tenure* is a run of manifests during which the vnode kept its worker, token and folder.
- *Pruning* deletes expired states.  A *stray* is a manifest that a delayed PUT has created under a
  number that was already pruned.  Readers ignore it.
- Each progress record has a rising *sequence number*, which the worker also keeps in its root.  A
  higher one in the backup reveals that a snapshot or a clone of the worker's disk has written.
- An *order* is an operator's request that the owner *load* a vnode from the backup, to recover it
  or to roll it back.  The owner *swaps* the files in, and *sets aside* those that they replace.

Start with ``folders/storage.py``, and follow a move through ``dumping.py`` and ``loading.py``.  For
the backup, read ``backups/shared/format.py``, and then the steps in ``backups/__init__.py``.

The ring's protocol in ``named_rings`` does not import this package.  It reaches the storage through
``StorageLink``, and the backup through ``BackupHook``.
"""
