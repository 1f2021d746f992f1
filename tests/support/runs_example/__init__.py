"""Runs ``examples/runs`` with steps that can be made to fail.  Start with ``service.py``."""
