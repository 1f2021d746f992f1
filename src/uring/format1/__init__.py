"""Converts data directories and backups of format 1 (docs/UPGRADING.md).

This package is imported only when such data is found.  :mod:`directories` and :mod:`backups` are
its interface.  Format 1 never changes again, so its limits and rules are stated here, and are not
taken from the packages that a running node uses.
"""
