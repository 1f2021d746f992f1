"""The simulator, and the runs that take minutes.  Each has an environment in tox.ini."""
