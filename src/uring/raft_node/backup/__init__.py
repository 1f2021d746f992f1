"""Backups of the whole state: the file format, the directory of backups, and the schedule.

Start with ``backup_file.py``, the format.  ``streaming.py`` takes a backup of a running node.
"""
