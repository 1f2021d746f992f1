"""The promises to programs that were written for a release.

``releases/`` has one file for each release, which never changes.  Each line is one name, option,
route, message, error code or metric.  ``bin/release`` writes such a file with ``surface.py``.
``tests/releases/releases.toml`` has the releases' commits.
"""
