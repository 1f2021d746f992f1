"""Tests of uring.client.workers."""
