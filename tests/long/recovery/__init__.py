"""Drills in which the cluster or the database goes back in time: ``tox -e long -- recovery``.

``drills.py`` has the scenarios that must raise the alarm and be repaired, and ``harmless.py`` those
that must not raise it.  ``large_sets.py`` reconciles thousands of timers.  ``site.py`` runs the
servers, and the application in ``program.py`` and ``billing.py``.

``reconcile`` must repair or name every difference, without repeating or dropping a run.
"""

TIMERS = "orders"
CHAIN = "chain"
"""The set and the name of the timer whose atomic job sets its own next timer."""
RACING_TRANSACTIONS = 2000
LISTS = ("missing", "changed", "extra", "given_up", "skipped")
BILLS = "bills"
REPORTS = "reports"
"""The sets of ``billing.py``."""
TROUBLES = ("retrying", "snoozed", "given-up")
"""The kinds of bills whose jobs do not succeed while the table ``outages`` lists them."""
