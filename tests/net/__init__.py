"""Tests of uring.net."""
