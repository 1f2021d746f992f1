"""Access control: the tokens that a node knows, and what each role may do.

Start with ``permissions.py``.
"""
