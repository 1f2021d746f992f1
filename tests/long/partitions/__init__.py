"""Workers that share partitions, as real processes: ``python -m tests.long.partitions``."""
