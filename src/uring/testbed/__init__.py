"""Runs nodes in a subprocess, so that applications can test against uring with any test runner.

Start with ``node.py``, which defines the object that tests receive.
"""
