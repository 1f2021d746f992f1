"""Tests of uring.client.transport."""
