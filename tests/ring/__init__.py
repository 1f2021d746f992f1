"""Tests of uring.ring."""
