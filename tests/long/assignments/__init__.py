"""Many items on real workers, with the harness of the partitions."""
