"""Tests of uring.testing."""
