"""Tests of uring.core.engine."""
