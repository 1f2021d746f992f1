"""Requests that read, count, search and change timers.

Start with ``reads.py``, or with ``actions.py`` for the changes.
"""
