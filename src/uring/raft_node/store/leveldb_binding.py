"""Selects the LevelDB binding.  All other modules import ``plyvel`` from here.

plyvel has wheels only up to CPython 3.12. plyvel-next is a maintained fork with the same interface
and wheels for CPython 3.12 and later.  The version check here must match the one in
``pyproject.toml``.
"""

from __future__ import annotations

import sys

if sys.version_info >= (3, 12):
    import plyvel_next as plyvel
else:
    import plyvel

__all__ = ["plyvel"]
