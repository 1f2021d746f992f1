"""Adapts ``twistd`` to a node that owns its process.

Start with ``launch.py``, which tells the terminal whether the node has started.  ``names.py``
gives each node in a directory its own files.
"""
