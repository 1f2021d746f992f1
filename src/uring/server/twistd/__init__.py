"""Adapts ``twistd`` to a node that owns its process.

``pidfile.py`` and ``logfile.py`` give each node in a directory its own files.  ``launch.py`` tells
the terminal whether the node has started.
"""
