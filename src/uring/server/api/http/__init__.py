"""HTTP connections: a fast parser for plain requests, and twisted.web for all others.

Start with ``connection.py``.
"""
