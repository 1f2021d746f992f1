"""Tests of uring.utils.runtime."""
