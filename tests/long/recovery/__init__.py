"""Drills in which the cluster or the database goes back in time: ``tox -e recovery``.

``drills.py`` has the scenarios that must raise the alarm and be repaired, and ``harmless.py`` those
that must not raise it.  ``site.py`` runs the servers, and the application in ``program.py``.
"""

TIMERS = "orders"
CHAIN = "chain"
"""The set and the name of the timer whose atomic job sets its own next timer."""
RACING_TRANSACTIONS = 2000
