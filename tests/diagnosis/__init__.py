"""Tests of uring.diagnosis."""
