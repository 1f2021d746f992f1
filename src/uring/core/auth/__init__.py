"""Access control: access tokens, and the permissions of each role.

Start with ``permissions.py``.
"""
