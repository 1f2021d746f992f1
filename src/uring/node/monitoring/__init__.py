"""What a node observes about itself and its cluster, for operators.

Start with ``health.py``, which has the report that every node sends to the others.
"""
