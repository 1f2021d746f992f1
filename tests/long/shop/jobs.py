"""The shop's nightly report, several times a second."""

import time

from django.db import transaction
from shop.jobs import report

from tests.long.shop import REPORT_SECONDS
from uring.integrations.django import schedule


@schedule(name="report", every=REPORT_SECONDS, missed="all", ttl=2, atomic=True)
def slow_report(run):
    """The pauses let faults strike before and after the commit."""
    report(run)
    time.sleep(REPORT_SECONDS / 4)
    transaction.on_commit(lambda: time.sleep(REPORT_SECONDS / 4))
