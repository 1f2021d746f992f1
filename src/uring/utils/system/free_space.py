"""The part of a disk that a ring's worker keeps free, and what is left beside it."""

import math
import os

SPARE_DIVISOR = 20
SPARE_BYTES_MAX = 10**9
SPARE_INODES_MAX = 10_000


def available_bytes(folder: str) -> float:
    """Return the free space of a folder's disk, without the part that must stay free."""
    disk = os.statvfs(folder)
    return disk.f_bavail * disk.f_frsize - spare_bytes(disk) if disk.f_blocks else math.inf


def find_shortage(folder: str) -> str:
    """Return what a folder's disk has left if that is less than must stay free, or else ""."""
    disk = os.statvfs(folder)
    free = disk.f_bavail * disk.f_frsize
    if free < spare_bytes(disk):
        return f"less than {megabytes(spare_bytes(disk))}"
    if disk.f_favail < spare_inodes(disk):
        return f"fewer than {spare_inodes(disk):,} inodes"
    return ""


def spare_bytes(disk: os.statvfs_result) -> int:
    return min(disk.f_blocks * disk.f_frsize // SPARE_DIVISOR, SPARE_BYTES_MAX)


def spare_inodes(disk: os.statvfs_result) -> int:
    return min(disk.f_files // SPARE_DIVISOR, SPARE_INODES_MAX)


def megabytes(size: int) -> str:
    return f"{size / 10**6:,.1f} MB"
