"""Tests of uring.core.etcd_protocol."""
