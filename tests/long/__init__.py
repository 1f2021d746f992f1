"""The simulator, and the runs that take minutes: ``tox -e long -- NAME``.

Read ``catalog.py`` first.  ``runner.py`` has the command line and the report that the runs share.
"""
