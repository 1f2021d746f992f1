"""Access tokens and their permissions.

Start with ``authorization.py``, which wraps the engine to enforce a token's permissions.
``token_guards.py`` authenticates a token, and ``tokens.py`` has the requests that manage them.
"""
