"""Tests of uring.client.partitions."""
