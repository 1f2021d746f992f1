"""Tests of uring.placement."""
