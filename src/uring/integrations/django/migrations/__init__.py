"""The migrations of the application's tables.  Start with ``0001_initial.py``."""
