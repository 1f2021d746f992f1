"""Tests of uring.core.diagnosis."""
