"""Tests of uring.utils."""
