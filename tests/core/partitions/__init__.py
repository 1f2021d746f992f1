"""Tests of uring.core.partitions."""
