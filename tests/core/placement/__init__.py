"""Tests of uring.core.placement."""
