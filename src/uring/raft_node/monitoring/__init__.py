"""A node's observations of itself and its cluster, for operators.

Start with ``health_reports.py``, which has the report that every node sends to the others.
"""
