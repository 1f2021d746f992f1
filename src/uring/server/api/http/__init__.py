"""HTTP connections: a fast parser for simple single-key requests, and twisted.web for the rest.

Start with ``connection.py``.
"""
