"""Tests of uring.runtime."""
