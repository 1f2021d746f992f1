"""Requests about the nodes themselves: membership, status and readiness.

Start with ``members.py``.
"""
