"""The promise to programs that follow the latest release's manual.

``api.txt`` is that release's API.  Its first line has the version, and each other line is one name,
option, route, message, error code or metric.  ``bin/release`` replaces it with the output of the
new release's ``surface.py``, so the diff shows everything that has changed.

To break something deliberately, delete or edit its lines in ``api.txt``, and in the same commit add
the step for users under "Upgrading" in ``CHANGELOG.md``.  A line that the manual does not show
needs no step.
"""
