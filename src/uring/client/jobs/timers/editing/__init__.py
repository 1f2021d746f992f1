"""Sets, cancels and retries timers on behalf of the program.

Start with ``changes.py``.
"""
