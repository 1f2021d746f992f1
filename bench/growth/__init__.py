"""Times each feature at a usual size and at ten times that.  Start with ``__main__.py``.

A *scenario* uses one feature, and measures a *row* for each step.  A *trial* is one run of a
scenario, with one size, in a process and on a node of its own.
"""
