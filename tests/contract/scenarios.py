"""Short uses of each feature, with the checks that must hold whichever statement meets a fault."""

from collections.abc import Callable
from http.client import HTTPException
from typing import NamedTuple

from tests.contract.guarantees.delayed_tasks import finish_sending, send_now
from tests.contract.guarantees.outbox import HOUR, set_timer
from tests.contract.processes import StepFailed, do
from tests.contract.sites import expect

REQUEST_ERRORS = (StepFailed, ConnectionError, HTTPException)


class Scenario(NamedTuple):
    play: Callable
    process: str
    """The site's process whose statements meet the faults."""
    needs: frozenset
    waits_for_sweep: bool
    """Whether it spans several sweeps of the outbox, whose statements are tried only once."""


SCENARIOS = []


def scenario(process, *needs, waits_for_sweep=False):
    def register(function):
        SCENARIOS.append(Scenario(function, process, frozenset(needs), waits_for_sweep))
        return function

    return register


def insist(site, *steps):
    """Commit steps that are not under test, although the pool may still hold dead connections."""
    site.wait(lambda: [site.web.commit(*steps)], "a request succeeds", ignoring=REQUEST_ERRORS)


def try_to_commit(site, name, *steps):
    """Return whether the transaction has committed, which a failed request does not tell."""
    try:
        site.web.commit(*steps, do.write(name))
    except REQUEST_ERRORS:
        # A statement that the server has received may still be running.
        busy = "SELECT 1 FROM pg_stat_activity WHERE state = 'active' AND query = 'COMMIT'"
        site.wait(lambda: not site.database.query(busy), "the commit finishes")
        return bool(site.effects(name))
    expect(site.effects(name), [name])
    return True


@scenario("web")
def set_in_transaction(site, name):
    has_committed = try_to_commit(site, name, set_timer(name))
    site.drain_outbox()
    expect(name in site.timer_data(name), has_committed)


@scenario("web")
def cancel_in_transaction(site, name):
    site.client.timers("idle").set(name, after=HOUR)
    has_committed = try_to_commit(site, name, do.timers("idle", "cancel", name))
    site.drain_outbox()
    expect(name in site.timer_data(name), not has_committed)


@scenario("web")
def set_immediately(site, name):
    try:
        site.web.execute(set_timer(name))
    except REQUEST_ERRORS:
        return
    expect(site.timer_data(name), {name: None})


@scenario("web")
def lock(site, name):
    try_to_commit(site, name, do.lock(name))
    insist(site, do.lock(name, wait=site.timeout))


@scenario("web")
def add_item(site, name):
    has_committed = try_to_commit(site, name, do.items("add", name))
    site.drain_outbox()
    expect(site.items.remove(name), has_committed)


@scenario("worker", waits_for_sweep=True)
def relay_leftover(site, name):
    with site.web.to_cluster.down():
        insist(site, set_timer(name))
        site.drain_outbox()
    expect(site.timer_data(name), {name: None})


@scenario("worker")
def atomic_job(site, name):
    """The handler has no retries, so the fault must not count against the job."""
    site.start_job("atomic", name, do.write(name), set_timer(name))
    expect(site.finish_jobs("atomic", name), [])
    site.drain_outbox()
    expect(site.effects(name), [name])
    expect(site.timer_data(name), {name: None})


@scenario("worker")
def atomic_callback(site, name):
    site.start_job("ending", name, do.fail(), do.on_give_up(do.write(name)))
    expect(len(site.finish_jobs("ending", name)), 1)
    site.finish_calls("ending", name)
    expect(site.effects(name), [name])


@scenario("worker")
def plain_job(site, name):
    site.start_job("plain", name, do.note(name))
    expect(site.finish_jobs("plain", name), [])
    expect(bool(site.notes(name)), True)


@scenario("worker")
def schedule(site, name):
    expect(site.run_schedule(), 1)


@scenario("worker")
def serve_item(site, name):
    site.items.add(name, [do.item_transaction(do.write(name)), do.note(name)])
    site.wait(lambda: site.notes(name), "the item's transaction commits")
    expect(set(site.effects(name)), {name})
    site.items.remove(name)


@scenario("web", "celery")
def delay_task(site, name):
    has_committed = try_to_commit(site, name, send_now(name))
    finish_sending(site, name)
    expect(len(set(site.sent_tasks(name))), int(has_committed))


@scenario("worker", "celery", waits_for_sweep=True)
def relay_and_send_task(site, name):
    with site.web.to_cluster.down():
        insist(site, send_now(name))
        finish_sending(site, name)
    expect(bool(site.sent_tasks(name)), True)
