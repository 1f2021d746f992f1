"""Reads a backup, which workers may be changing.

Start with ``restoring.py``, which verifies and writes a vnode's files.  ``history.py`` chooses
their manifest, and ``target.py`` makes all vnodes appear together.  ``silence.py`` tells whether
anybody still writes to the backup.
"""
