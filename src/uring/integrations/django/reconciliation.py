"""Compares the project's timers and items with its data."""

from collections.abc import Callable

from django.db import connections
from django.db.transaction import TransactionManagementError

from uring.integrations.application.reconciliation import report
from uring.integrations.application.reconciliation.report import Outcome, Reconciliation
from uring.integrations.django.backend import log
from uring.integrations.django.commit_hooks import is_in_real_transaction
from uring.integrations.django.project import project


def reconcile(*, apply: bool = False, remove: bool = False, force: bool = False) -> Reconciliation:
    """Compare the sets with their ``expected`` functions, and return the differences.

    Progress is logged at the level INFO.  You can interrupt the call, and run it again.

    If a function raises, or yields an invalid entry, this call raises, and the alarm stays.
    Nothing is changed until every function has succeeded once, but a later error leaves the repair
    partly done.  If an open transaction blocks a timer for five seconds, the rest of the set is
    repaired, and ``Unavailable`` is raised.

    With ``force``, the call also waits for an expected timer that has committed but seems to be
    running, as one can in a restored cluster.

    :param apply: Also set what is missing or changed, and clear the alarm about a divergence.
    :param remove: With ``apply``, also cancel or remove what is extra.
    :param force: With ``apply``, also repair retrying and given-up timers, and retry those in
        ``given_up``.  Use it after a restore.
    """
    return reconcile_project(apply, remove, force, log.info).found


def reconcile_project(
    apply: bool, remove: bool, force: bool, write: Callable[[str], object]
) -> Outcome:
    if any(map(is_in_real_transaction, connections.all(initialized_only=True))):
        raise TransactionManagementError(
            "call reconcile() outside a transaction, in which it would see uncommitted data"
        )
    return report.reconcile_sets(project, apply, remove, write, force)
