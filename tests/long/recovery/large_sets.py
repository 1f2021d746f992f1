"""The scenarios with thousands of timers, in which neither store goes back in time."""

import json
import random
import time

from tests.long.recovery import BILLS
from tests.long.recovery.billing import SHIFT_DUE_TIMES
from tests.long.recovery.ledger import UNPAID, Ledger
from tests.long.runner import none_of
from tests.support.waiting import WAIT_SECONDS, wait_until

DUE_TIMERS = 5000
DUE_SECONDS = 50
COMPARISON_SECONDS = 60
COMPARISON_MB = 150


def falling_due(site):
    """Timers that all differ by ten seconds fall due during repairs, of which some are killed."""
    postgres = site.postgres
    ledger = Ledger(site)
    workers = [
        site.start_role("worker", "bill_worker"),
        site.start_role("old-worker", "bill_worker", PYTHONPATH=site.path_of_release()),
    ]
    ledger.add_due_bills(DUE_TIMERS, after=15, within=DUE_SECONDS)
    postgres.rows(SHIFT_DUE_TIMES)
    _kill_first_repair(site)
    kills = int(_is_repairing(postgres))
    reports = []
    deadline = time.monotonic() + DUE_SECONDS + WAIT_SECONDS
    while postgres.count(UNPAID) and time.monotonic() < deadline:
        repairs = site.start_role(f"repairs-{len(reports)}", "keep_repairing")
        _wait_for_second_repair(postgres, repairs)
        yield "the repairs run until they are killed", not repairs.has_exited
        repairs.kill()
        kills += _is_repairing(postgres)
        reports += _reports_of(repairs)
    changed = sum(len(each["changed"]) for each in reports)
    yield f"{len(reports)} finished repairs have changed {changed} timers", changed > 0
    yield f"{kills} repairs were killed halfway", kills > 0
    yield from ledger.check_payments()
    shares = postgres.rows("SELECT release, count(*) FROM payments GROUP BY release")
    yield f"both releases have run jobs: {shares}", len(shares) == 2
    yield none_of("workers that have exited", [it.log.name for it in workers if it.has_exited])


def _kill_first_repair(site):
    """Kill a repair as soon as it has changed a timer whose name comes early in the alphabet."""
    timers = site.client.timers(BILLS)
    before = timers.get("due/1400")
    repair = site.start_role("first-repair", "keep_repairing")
    wait_until(lambda: timers.get("due/1400") != before, "the first write", interval=0.05)
    repair.kill()


def _wait_for_second_repair(postgres, repairs):
    """Return at a random moment of that repair, or when no bill is left for it."""
    wait_until(lambda: _reports_of(repairs), "a repair", interval=0.2)
    wait_until(
        lambda: _is_repairing(postgres) or repairs.has_exited or not postgres.count(UNPAID),
        "the next repair",
        interval=0.2,
    )
    time.sleep(random.uniform(0, _reports_of(repairs)[0]["seconds"] / 2))


def _is_repairing(postgres):
    return postgres.count("uring_outbox WHERE prefix = '/'") > 0


def _reports_of(program):
    lines = program.output.split("\n")[:-1]
    return [json.loads(line) for line in lines if line.startswith("{")]


def comparison(site, timers):
    Ledger(site).add_due_bills(timers, after=86400, within=86400)
    site.postgres.rows("UPDATE bills SET token = 'other' WHERE name = 'due/7'")
    report = site.repair("compare")
    found = report["missing"] + report["changed"] + report["extra"]
    yield f"it finds the one difference among {timers:,} timers", found == ["due/7"]
    times = f"{report['seconds']:.1f} s, and {report['cpu_seconds']:.1f} s of CPU time"
    yield f"it takes {times}", report["seconds"] < COMPARISON_SECONDS
    yield f"its process needs {report['peak_mb']:.0f} MB", report["peak_mb"] < COMPARISON_MB
