"""Tests of uring.raft_node."""
