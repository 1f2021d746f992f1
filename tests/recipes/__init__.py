"""Tests of uring.recipes."""
