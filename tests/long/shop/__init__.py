"""The tests of ``examples/shop``; for the long one, also an application of its project."""

REPORT_SECONDS = 0.4
"""The interval of the report in the long test."""
