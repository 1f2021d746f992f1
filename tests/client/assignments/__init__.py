"""Tests of uring.client.assignments."""
