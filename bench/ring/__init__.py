"""Measures how fast a ring moves data, beside Redis Cluster.  Start with ``workloads.py``."""
