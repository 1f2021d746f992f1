"""Tests of uring.etcd_protocol."""
