"""What a new volume or a checked-out folder has before any program writes to it."""

VOLUME_ENTRIES = frozenset(
    ("lost+found", ".snapshot", ".snapshots", ".zfs", ".gitignore", ".gitkeep")
)
