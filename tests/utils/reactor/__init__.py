"""Tests of uring.utils.reactor."""
