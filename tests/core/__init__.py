"""Tests of uring.core."""
