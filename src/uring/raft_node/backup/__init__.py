"""Backups of the whole state: the file format, the backup directory, and the schedule.

Start with ``backup_file.py``, which defines the format.  ``streaming.py`` takes a backup of a
running node.
"""
