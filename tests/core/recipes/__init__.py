"""Tests of uring.core.recipes."""
