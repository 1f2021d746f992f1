"""The calls that differ between operating systems.  Every module can be imported on all of them.

Start with ``durable_files.py``.
"""
