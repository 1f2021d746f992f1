"""Schedules, timers, locks and elections in real processes that are killed: ``tox -e recipes``."""
