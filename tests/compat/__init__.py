"""The promises to programs that were written for a release.

``releases/`` has one file for each release, which never changes.  Each line is one name, option,
route, message, error code or metric.  ``surface.py`` writes such a file.
0.3.3 is the commit e46cad5, 0.4.0 is ad95e4d0, 0.4.1 is 79edd2db, 0.5.0 is d5c3699d, 0.5.1 is
436262e6, 0.6.0 is 6057621d, and 0.7.0 is 78527885.
"""
