"""What a new volume or a checked-out folder has before any program writes to it."""

from __future__ import annotations

VOLUME_ENTRIES = frozenset(
    ("lost+found", ".snapshot", ".snapshots", ".zfs", ".gitignore", ".gitkeep")
)
