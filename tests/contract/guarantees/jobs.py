"""Atomic jobs, in docs/guides/database.md and docs/guides/failing-jobs.md."""

from tests.contract.application.configuration import POOL_SIZE, TENANT
from tests.contract.guarantees.outbox import set_timer
from tests.contract.guarantees.registry import guarantee
from tests.contract.processes import do
from tests.contract.sites import expect


@guarantee()
def a_job_commits_its_rows_and_its_timers(site, name):
    steps = [do.write(name), set_timer(name)]
    site.web.commit(do.timers("atomic", "set", name, after=0, data=steps))
    site.drain_outbox()
    expect(site.finish_jobs("atomic", name), [])
    site.drain_outbox()
    expect(site.effects(name), [name])
    expect(site.timer_data(name), {name: None})


@guarantee()
def a_schedule_commits_its_rows(site, name):
    expect(site.run_schedule(), 1)


@guarantee()
def a_job_that_raises_is_rolled_back(site, name):
    site.start_job("atomic", name, do.write(name), set_timer(name), do.fail())
    expect(len(site.finish_jobs("atomic", name)), 1)
    site.drain_outbox()
    expect(site.effects(name), [])
    expect(site.timer_data(name), {})


@guarantee()
def a_retried_job_takes_effect_once(site, name):
    site.start_job("retried", name, do.write(name), do.on_attempts([1, 2], do.fail()))
    expect(site.finish_jobs("retried", name), [])
    expect(site.effects(name), [name])


@guarantee()
def a_job_whose_worker_dies_takes_effect_once(site, name):
    site.start_job("atomic", name, do.write(name), do.on_attempts([1], do.exit()))
    site.wait(lambda: site.worker.has_exited, "the worker dies")
    site.worker.start()
    expect(site.finish_jobs("atomic", name), [])
    expect(site.effects(name), [name])


@guarantee()
def a_callback_takes_effect_once_for_each_giving_up_and_blocks_no_retry(site, name):
    job = f"{name}/job"
    callback = f"{name}/callback"
    on_give_up = do.on_give_up(do.write(callback), do.once(name, do.fail()))
    site.start_job("ending", name, do.write(job), do.on_attempts([1, 2], do.fail()), on_give_up)
    for count in (1, 2):
        expect(len(site.finish_jobs("ending", name)), 1)
        site.finish_calls("ending", name)
        expect(site.effects(name), [callback] * count)
        site.client.timers("ending").retry(name)
    expect(site.finish_jobs("ending", name), [])
    expect(site.effects(name), [callback, callback, job])


@guarantee()
def a_job_that_outlasts_the_shutdown_timeout_takes_effect_once(site, name):
    site.start_job("ending", name, do.write(name), do.once(name, do.gate(name)))
    site.reach_gate(name)
    expect(site.worker.stop(), 0)
    expect(site.effects(name), [])
    site.worker.start()
    expect(site.finish_jobs("ending", name), [])
    expect(site.effects(name), [name])


@guarantee()
def a_job_starts_without_the_state_of_the_previous_one(site, name):
    for number in range(4):
        site.start_job("serial", f"{name}/{number}", do.note_state(name), do.leave_state())
    expect(site.finish_jobs("serial", name), [])
    expect(site.notes(name), [False] * 4)


@guarantee("pool")
def a_pool_passes_no_setting_to_the_next_job(site, name):
    count = POOL_SIZE + 1  # At least one connection would be used twice.
    look = do.note_sql(name, "SELECT current_setting('application_name')")
    change = do.sql(f"SELECT set_config('application_name', '{name}', false)")
    for number in range(count):
        site.start_job("serial", f"{name}/{number}", look, change)
    expect(site.finish_jobs("serial", name), [])
    expect(site.notes(name), [""] * count)


@guarantee("tenants")
def a_job_starts_without_the_tenant_of_the_previous_one(site, name):
    for number in range(4):
        steps = [do.write(f"{name}/shared"), do.enter_tenant(), do.write(f"{name}/own")]
        site.start_job("serial", f"{name}/{number}", *steps)
    expect(site.finish_jobs("serial", name), [])
    expect(site.effects(name, "public"), [f"{name}/shared"] * 4)
    expect(site.effects(name, TENANT), [f"{name}/own"] * 4)


@guarantee("postgres")
def a_killed_connection_uses_up_no_retry(site, name):
    site.start_job("atomic", name, do.write(name), do.on_attempts([1, 2], do.kill_connection()))
    expect(site.finish_jobs("atomic", name), [])
    expect(site.effects(name), [name])


@guarantee("postgres")
def a_job_that_always_kills_its_connection_is_given_up(site, name):
    site.start_job("atomic", name, do.note(name), do.write(name), do.kill_connection())
    expect(len(site.finish_jobs("atomic", name)), 1)
    expect(len(site.notes(name)), 3)
    expect(site.effects(name), [])


@guarantee("postgres")
def a_deadlock_uses_up_no_retry(site, name):
    def lock(number):
        return do.sql(f"SELECT 1 FROM pg_advisory_xact_lock({number})")

    for first, second in ((1, 2), (2, 1)):
        steps = [lock(first), do.gate(name), lock(second), do.write(name)]
        site.start_job("atomic", f"{name}/{first}", *steps)
    site.reach_gate(name, 2)
    site.open_gate(name)
    expect(site.finish_jobs("atomic", name), [])
    expect(site.effects(name), [name] * 2)


@guarantee("postgres")
def a_job_commits_durably_although_synchronous_commit_is_off(site, name):
    # A deferred trigger runs at the commit, so it sees the setting that decides.
    site.database.query(
        f"""
        CREATE FUNCTION require_durability() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            ASSERT current_setting('synchronous_commit') <> 'off', 'the commit is not durable';
            RETURN NULL;
        END $$;
        CREATE CONSTRAINT TRIGGER durability AFTER INSERT ON contract_effect INITIALLY DEFERRED
        FOR EACH ROW WHEN (NEW.name = '{name}') EXECUTE FUNCTION require_durability()
        """
    )
    with site.database.configured("synchronous_commit", "off"):
        site.start_job("atomic", name, do.write(name))
        expect(site.finish_jobs("atomic", name), [])
    expect(site.effects(name), [name])


@guarantee("pool")
def jobs_that_fill_the_pool_can_call_trigger(site, name):
    site.web.execute(set_timer(name))
    for number in range(POOL_SIZE):
        steps = [do.write(name), do.gate(name), do.timers("idle", "trigger", name)]
        site.start_job("atomic", f"{name}/{number}", *steps)
    site.reach_gate(name, POOL_SIZE)
    site.open_gate(name)
    expect(site.finish_jobs("atomic", name), [])
    expect(site.effects(name), [name] * POOL_SIZE)


@guarantee("pool")
def frozen_connections_do_not_stop_a_schedule(site, name):
    site.worker.start(timeout=2)  # Each connection in the pool costs one timeout.
    expect(site.run_schedule(), 1)
    with site.worker.to_database.frozen():
        expect(site.run_schedule(), 1)
    site.worker.start()
