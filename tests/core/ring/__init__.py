"""Tests of uring.core.ring."""
