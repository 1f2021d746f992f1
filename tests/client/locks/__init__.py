"""Tests of uring.client.locks."""
