"""Selects the LevelDB binding.  All other modules import ``plyvel`` from here.

plyvel has wheels only up to CPython 3.12. plyvel-next is a maintained fork with the same interface
and wheels for CPython 3.14.  It refuses later versions, for which pip compiles plyvel.  The
version check here must match those in ``pyproject.toml`` and ``bin/setup.sh``.
"""

import sys

if sys.version_info < (3, 15):
    import plyvel_next as plyvel
else:
    import plyvel

__all__ = ["plyvel"]
