"""The summary of all jobs, which the dashboard, the metrics and the doctor share.

Start with ``summary.py``.
"""
