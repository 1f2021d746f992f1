"""Tests of uring.testbed."""
