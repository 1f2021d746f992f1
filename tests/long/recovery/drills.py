"""The scenarios that need a repair.

Each loss has a function that prepares it under load, and returns a function that causes it.
"""

import time
from contextlib import nullcontext

from tests.long.recovery import RACING_TRANSACTIONS, TIMERS
from tests.long.recovery.billing import SHIFT_DUE_TIMES, kind_of
from tests.long.recovery.ledger import Ledger
from tests.long.recovery.site import PROMISED_SECONDS, soon, summary
from tests.long.runner import none_of
from tests.support.postgres import running_standby
from tests.support.programs import killed
from tests.support.waiting import wait_until

LOST_SECONDS = 5


def empty_node(site):
    def lose():
        with site.node_emptied():
            pass

    return lose


def restore_cluster(site):
    backup = site.directory / "backup"
    site.uring("backup", backup)

    def lose():
        with site.node_emptied():
            options = ["--id=1", f"--advertise={site.node.address}", f"--data-dir={site.data_dir}"]
            site.uring("restore", backup, *options)

    return lose


def restore_database(site):
    postgres = site.postgres
    postgres.run("pg_dump", "--format=custom", "--file=dump", postgres.url)

    def restore():
        postgres.run("pg_restore", "--clean", "--single-transaction", "-d", postgres.url, "dump")
        return True

    # It can lose a deadlock with the application.
    return lambda: wait_until(restore, "pg_restore", ignoring=AssertionError)


def promote_lagging_standby(site):
    primary = site.postgres
    standby = site.enter_context(running_standby(primary))
    standby.stop("fast")

    def lose():
        primary.stop()
        site.callback(primary.start)  # its context manager expects a running server
        standby.start()
        site.promote(standby)

    return lose


LOSSES = {
    "emptied": ("cluster", empty_node),
    "restore": ("cluster", restore_cluster),
    "pg-restore": ("database", restore_database),
    "standby": ("database", promote_lagging_standby),
}


def drill(loss, site, *, restarts=False):
    store, prepare = loss
    ledger = Ledger(site)
    report_worker = site.start_role("report-worker", "report_worker")
    site.start_application()
    site.run("create_bills")
    ledger.wait_for_troubles()
    lose = prepare(site)
    site.run("change_bills")
    time.sleep(LOST_SECONDS)
    ledger.wait_for_troubles()
    report_worker.kill()  # the repair then meets recurring timers that have to catch up
    yield "there is no alarm before the loss", not site.in_log() | site.in_health()
    with killed(*site.workers, *site.webs) if restarts else nullcontext():
        lose()
    began = time.monotonic()
    places = site.alarm_places()
    for place, named in places.items():
        soon(named)
        seconds = time.monotonic() - began
        is_right = named() == {store} and seconds <= PROMISED_SECONDS
        yield f"the {place} names the {store}, after {seconds:.1f} s", is_right
    site.wait_for_load()
    yield "the alarm outlasts further traffic", site.in_health() == {store}

    before = ledger.timers()
    ledger.add_due_bills(100, after=1, within=15)
    yield from repair_gently(site, ledger, before)
    yield from repair_by_force(site, ledger)
    report_worker.start()
    site.postgres.rows("DELETE FROM outages")
    yield from ledger.check_payments()
    yield from ledger.check_recurring_runs(before)
    site.wait_for_load()
    yield from site.check_agreement()
    del places["log"]
    yield "the alarm has not returned", not any(named() for named in places.values())


def repair_gently(site, ledger, before):
    given_up = ledger.given_up()
    site.postgres.rows(SHIFT_DUE_TIMES)
    report = site.repair("gentle_repair")
    yield f"a repair finds {summary(report)}, in {report['seconds']:.1f} s", bool(report["missing"])
    hidden = ledger.differences() - {*report["skipped"], *report["extra"]}
    yield none_of("differences that are neither repaired nor named", hidden)
    hidden = given_up - {*report["skipped"], *report["given_up"]}
    yield none_of("given-up timers that are not named", hidden)
    failing = {
        (it.name, it.data) for it in before.values() if kind_of(it.name) in ("retrying", "given-up")
    }
    kept = {(it.name, it.data) for it in ledger.timers().values() if it.error}
    yield none_of("failing timers that it has disturbed", failing - kept)


def repair_by_force(site, ledger):
    site.postgres.rows("DELETE FROM outages WHERE kind = 'given-up'")
    site.postgres.rows(SHIFT_DUE_TIMES)
    report = site.repair("forced_repair")
    yield f"with force and remove, it skips nothing: {summary(report)}", not report["skipped"]
    yield none_of("timers that differ or are given up", ledger.differences() | ledger.given_up())
    yield "the alarm is gone", soon(lambda: not site.in_health())


def race(site):
    """Transactions change the timers that a repair is recreating from stale results."""
    site.start_application()
    site.webs += [site.start_role(f"busy-web-{number}", "busy_web") for number in range(3)]
    site.client.timers(TIMERS).cancel_many("")
    site.postgres.rows("UPDATE timers SET token = 'lost', due = now() + interval '1 day'")
    before = site.postgres.count("transactions")
    found = summary(site.repair("slow_repair"))
    count = site.postgres.count("transactions") - before
    yield f"{count} transactions commit during the repair", count >= RACING_TRANSACTIONS
    yield f"the repair finds {found}", found["missing"] > 0
    yield from site.check_agreement()
