"""Tests of uring.core.auth."""
