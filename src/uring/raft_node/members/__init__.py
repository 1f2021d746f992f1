"""Cluster membership: who the members are, which nodes may connect, and membership changes.

Start with ``membership.py``, which adds and removes members, and transfers leadership.
"""
