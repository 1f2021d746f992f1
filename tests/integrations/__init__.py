"""Tests of uring.integrations."""
