"""Tests of uring.partitions."""
