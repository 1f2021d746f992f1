"""The keys of the checkpoints that ``uring work`` stores for its commands."""

ITEMS = "checkpoints/items/"
PARTITIONS = "checkpoints/partitions/"
PREFIXES = (ITEMS, PARTITIONS)
BYTES_MAX = 64 * 1024
"""A checkpoint has to fit into an environment variable, which Linux limits to twice as much."""


def item_keys(set_name: str, name: str) -> list[str]:
    return [f"{ITEMS}{set_name}/{name}"]


def partition_keys(set_name: str, count: int, number: int) -> list[str]:
    """Return the partition's own key, and then those of its possible ancestors, latest first.

    The count is part of the key.  Otherwise, the partition that keeps its ancestor's number would
    overwrite the checkpoint with which its siblings have to begin.
    """
    counts = (each for each in range(count, 0, -1) if count % each == 0)
    return [f"{PARTITIONS}{set_name}/{each}/{number % each}" for each in counts]
