"""The Python binding of LevelDB.  All other modules import ``plyvel`` from here.

plyvel has wheels up to CPython 3.12.  plyvel-next is a maintained fork with the same interface, and
has wheels for CPython 3.12 and later.  ``pyproject.toml`` chooses by the same rule.
"""

from __future__ import annotations

import sys

if sys.version_info >= (3, 12):
    import plyvel_next as plyvel
else:
    import plyvel

__all__ = ["plyvel"]
