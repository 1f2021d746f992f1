"""Connections between the nodes of a cluster, and the messages that they carry.

Start with ``mesh.py``, which keeps one connection to every other member.
"""
