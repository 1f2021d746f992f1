"""Tests of uring.client.rate_limits."""
