"""Tests of uring.auth."""
