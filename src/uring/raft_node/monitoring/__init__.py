"""A node's reports to operators about itself and its cluster.

Start with ``health_reports.py``, which defines the report that every node sends to the others.
"""
