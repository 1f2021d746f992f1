"""Tests of uring.client.jobs."""
