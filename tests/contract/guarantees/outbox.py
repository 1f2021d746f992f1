"""docs/guides/database.md#the-outbox.  No worker runs the timers of the set "idle"."""

import time
from contextlib import ExitStack, contextmanager, suppress

from tests.contract.databases import SqliteDatabase
from tests.contract.guarantees.registry import guarantee
from tests.contract.processes import Process, StepFailed, do
from tests.contract.sites import expect

HOUR = 3600


def set_timer(name, data=None, **options):
    return do.timers("idle", "set", name, after=HOUR, data=data, **options)


@contextmanager
def nobody_relays(site):
    with site.web.to_cluster.down(), site.worker.to_cluster.down():
        yield


@guarantee()
def committed_changes_take_effect(site, name):
    many = {f"{name}/{each}": {"after": HOUR, "data": each} for each in "bc"}
    site.web.commit(set_timer(f"{name}/a", "a"), do.timers("idle", "set_many", many))
    site.web.commit(do.timers("idle", "cancel", f"{name}/b"))
    site.drain_outbox()
    expect(site.timer_data(name), {f"{name}/a": "a", f"{name}/c": "c"})


@guarantee()
def rolled_back_changes_have_no_effect(site, name):
    site.web.commit(do.write(name), set_timer(f"{name}/transaction"), do.rollback())
    savepoint = do.transaction(set_timer(f"{name}/savepoint"), set_timer(name, 2), do.rollback())
    site.web.commit(set_timer(name, 1), savepoint)
    site.drain_outbox()
    expect(site.timer_data(name), {name: 1})
    expect(site.effects(name), [])


@guarantee()
def a_change_waits_for_its_commit(site, name):
    request = site.threads.submit(site.web.commit, set_timer(name), do.gate(name))
    site.reach_gate(name)
    expect(site.timer_data(name), {})
    site.open_gate(name)
    request.result()
    site.drain_outbox()
    expect(site.timer_data(name), {name: None})


@guarantee()
def a_change_survives_another_hook_that_raises(site, name):
    with suppress(StepFailed):
        site.web.commit(do.failing_hook(), do.write(name), set_timer(name))
    site.drain_outbox()
    expect(site.effects(name), [name])
    expect(site.timer_data(name), {name: None})


@guarantee()
def a_change_survives_an_outage_and_the_death_of_its_process(site, name):
    with site.web.to_cluster.down():
        site.web.commit(set_timer(name))
        site.web.kill()
    site.web.start()
    site.drain_outbox()
    expect(site.timer_data(name), {name: None})


@guarantee()
def a_process_relays_its_own_rows_after_an_outage(site, name):
    with site.worker.to_cluster.down():
        with site.web.to_cluster.down():
            site.web.commit(set_timer(name))
        site.wait(lambda: site.timer_data(name), "the timer reaches the cluster")


@guarantee()
def the_last_commit_wins(site, name):
    list(site.threads.map(site.web.commit, [set_timer(name, number) for number in range(3)]))
    with site.web.to_cluster.down():
        site.web.commit(set_timer(name, "older"))
    site.web.commit(set_timer(name, "newer"))
    site.drain_outbox()
    expect(site.timer_data(name), {name: "newer"})


@guarantee()
def the_outbox_holds_one_row_for_each_timer_and_respects_replace(site, name):
    site.drain_outbox()
    with nobody_relays(site):
        site.web.commit(set_timer(name, 1))
        site.web.commit(set_timer(name, 2))
        site.web.commit(set_timer(name, 3, replace=False))
        expect(site.web.execute(do.backlog()), [1])
    site.drain_outbox()
    expect(site.timer_data(name), {name: 2})


@guarantee()
def a_change_outside_a_transaction_is_immediate(site, name):
    site.web.execute(set_timer(name))
    expect(site.timer_data(name), {name: None})
    site.web.execute(do.timers("idle", "cancel", name))
    expect(site.timer_data(name), {})


@guarantee()
def immediate_cancellations_include_pending_rows(site, name):
    with site.web.to_cluster.down():
        site.web.commit(set_timer(f"{name}/one"), set_timer(f"{name}/many/1"))
    site.web.execute(
        do.timers("idle", "cancel", f"{name}/one"),
        do.timers("idle", "cancel_many", f"{name}/many/"),
    )
    site.drain_outbox()
    expect(site.timer_data(name), {})


@guarantee()
def a_pending_cancellation_stops_the_job(site, name):
    names = [f"{name}/{number}" for number in range(3)]
    for timer_set, step in (("atomic", do.write(name)), ("plain", do.note(name))):
        timers = site.client.timers(timer_set)
        timers.pause()
        for each in names:
            site.start_job(timer_set, each, step)
        with site.web.to_cluster.down():
            site.web.commit(*(do.timers(timer_set, "cancel", each) for each in names))
            timers.resume()
            expect(site.finish_jobs(timer_set, name), [])
    expect(site.effects(name) + site.notes(name), [])


@guarantee("replica")
def a_stopped_replica_does_not_refuse_changes(site, name):
    with site.database.to_standby.down():
        site.web.start()
        site.web.execute(set_timer(f"{name}/immediate"))
        site.web.commit(set_timer(f"{name}/committed"))
        site.drain_outbox()
    expect(len(site.timer_data(name)), 2)
    site.web.start()


@guarantee("gunicorn")
def forked_processes_share_no_connection(site, name):
    def request(number):
        steps = [do.sql(f"SELECT {number} FROM pg_sleep(0.02)"), do.sql("SELECT pg_backend_pid()")]
        answer, connection, process = site.web.commit(*steps, do.pid(), set_timer(name))
        expect(answer, number)
        return connection, process

    pairs = set()

    def both_have_answered():
        pairs.update(site.threads.map(request, range(32)))
        return len({process for _, process in pairs}) > 1

    site.wait(both_have_answered, "both of gunicorn's workers answer")
    expect(len({connection for connection, _ in pairs}), len(pairs))


@guarantee("django", "pgbouncer")
def the_outbox_of_another_project_is_left_alone(site, name):
    """One setup is enough, because the other project's database is not part of it."""
    other = SqliteDatabase(site.directory / "other")
    with ExitStack() as stack:
        project = Process(site, stack, "web", traits=["django"], database=other.address)
        project.start(creates_tables=True)
        with project.to_cluster.down():
            project.commit(do.timers("foreign", "set", name, after=HOUR))
            project.kill()
    site.worker.start(other_database=other.address)
    site.start_job("plain", name)
    site.finish_jobs("plain", name)
    time.sleep(5)  # Workers relay leftover rows within a few seconds.
    expect(site.timer_data(name, "foreign"), {})
    expect(other.query("SELECT count(*) FROM uring_outbox"), [(1,)])
    site.worker.start()
