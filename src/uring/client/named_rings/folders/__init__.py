"""``FolderStorage``, which moves a vnode's files although other programs may be using them.

Start with ``storage.py``.  ``root.py`` ties the root to its worker, ``tree.py`` lists and deletes
folders, and ``pieces.py`` has the format in which files travel.

- ``dumping.py`` reads a folder.  ``snapshot.py`` detects a torn copy.
- ``loading.py`` stores pieces.  ``space.py`` refuses what does not fit, ``writing.py`` writes the
  files, and ``staging.py`` hides them until all have arrived.
- ``checks.py`` proves that the written files equal the sender's.  ``extents.py`` finds their holes.
"""
