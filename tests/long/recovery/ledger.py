"""Compares the tables of ``billing.py`` with their timers, without using ``reconcile``."""

import time
from datetime import UTC, datetime, timedelta
from itertools import pairwise

from tests.long.recovery import BILLS, REPORTS, TROUBLES
from tests.long.recovery.billing import kind_of, set_of
from tests.long.recovery.site import soon
from tests.long.runner import none_of
from tests.support.waiting import wait_until
from uring.client.sync import Client
from uring.utils.batching import slices

UNPAID = "bills WHERE is_open AND name !~ '^(waiting|recurring)/'"


class Ledger:
    def __init__(self, site):
        self._site = site

    def _rows(self, query):
        return [row.split("|") for row in self._site.postgres.rows(query)]

    def timers(self):
        with Client(*self._site.addresses, timeout=60) as client:  # the cluster may be a new one
            return {it.name: it for name in (BILLS, REPORTS) for it in client.timers(name).list()}

    def add_due_bills(self, count, *, after, within):
        """Add rows and timers that fall due one after the other.  The times are in seconds."""
        first = datetime.now(UTC) + timedelta(seconds=after)
        step = timedelta(seconds=within / count)
        self._site.postgres.rows(
            f"INSERT INTO bills SELECT 'due/' || number, 'token', "
            f"timestamptz '{first}' + number * interval '{step}' "
            f"FROM generate_series(0, {count - 1}) AS number; ANALYZE bills"
        )
        for numbers in slices(range(count), 5000):
            timers = {f"due/{it}": {"at": first + it * step, "data": "token"} for it in numbers}
            self._site.client.timers(BILLS).set_many(timers)

    def wait_for_troubles(self):
        """Wait until the bills have their timers, and these are retrying, snoozed or given up."""

        def is_ready():
            troubled = [it for it in self.timers().values() if kind_of(it.name) in TROUBLES]
            return all(it.error or it.snoozes for it in troubled)

        wait_until(lambda: not self.differences() and is_ready(), "the bills", interval=0.5)

    def differences(self):
        """Return the names of the timers that disagree with the table."""
        timers = self.timers()  # first, so that the table shows the effect of a timer that is gone
        names = set()
        query = "SELECT name, token, extract(epoch FROM due), is_open FROM bills"
        for name, token, due, is_open in self._rows(query):
            timer = timers.pop(name, None)
            if is_open == "t" and not _agrees(timer, token, float(due)):
                names.add(name)
        return names | {name for name, timer in timers.items() if not timer.failed}

    def given_up(self):
        """Return the names of the given-up timers that the table still expects."""
        failed = {name for name, timer in self.timers().items() if timer.failed}
        return failed.intersection(self._site.postgres.rows(f"SELECT name FROM {UNPAID}"))

    def check_payments(self):
        rows = self._site.postgres.rows

        def unfinished():
            timers = self.timers().values()
            return [it.name for it in timers if kind_of(it.name) in ("due", "retrying", "snoozed")]

        soon(lambda: not self._site.postgres.count(UNPAID) and not unfinished())
        yield none_of("timers that have not finished", unfinished())
        yield none_of("unpaid bills", rows(f"SELECT name FROM {UNPAID}"))
        payments = "SELECT name FROM payments WHERE name !~ '^recurring/'"
        yield none_of("bills paid twice", rows(f"{payments} GROUP BY name HAVING count(*) > 1"))
        outdated = rows(f"{payments} AND (name, token) NOT IN (SELECT name, token FROM bills)")
        yield none_of("payments by outdated timers", outdated)

    def check_recurring_runs(self, before):
        """Check that each recurring timer has continued from its place in ``before``."""
        now = time.time()
        names = self._site.postgres.rows("SELECT name FROM bills WHERE name ~ '^recurring/'")
        is_current = soon(lambda: all(self._runs(name, since=now) for name in names))
        yield "the recurring timers catch up", is_current
        for name in sorted(before.keys() & names):
            previous = before[name].due.timestamp() - 1
            runs = self._runs(name, since=previous + 0.5)
            steps = {round(later - earlier, 2) for earlier, later in pairwise([previous, *runs])}
            yield f"the {len(runs)} runs of {name} are a second apart: {steps}", steps == {1}

    def _runs(self, name, since):
        rows = self._rows(f"SELECT extract(epoch FROM due) FROM payments WHERE name = '{name}'")
        return sorted(float(due) for (due,) in rows if float(due) > since)


def _agrees(timer, token, due):
    if timer is None or timer.data != token:
        return False
    stored = timer.due.timestamp()
    return set_of(timer.name) == REPORTS or abs(stored - due) < 1 or max(stored, due) < time.time()
