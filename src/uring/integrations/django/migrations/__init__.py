"""The migrations of the table of tokens and runs.  Start with ``0001_initial.py``."""
