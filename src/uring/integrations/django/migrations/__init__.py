"""The Django migrations for uring's tables.  Start with ``0001_initial.py``."""
