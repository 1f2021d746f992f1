"""The members of the cluster: who they are, which nodes may connect, and how they change.

Start with ``membership.py``, which adds and removes members, and transfers the leadership.
"""
