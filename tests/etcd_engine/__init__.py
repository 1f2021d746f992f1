"""Tests of uring.etcd_engine."""
