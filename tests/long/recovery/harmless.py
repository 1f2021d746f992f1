"""The scenarios in which nothing is lost, so that there must be no alarm and no difference."""

import time

from tests.long.recovery.site import summary
from tests.long.runner import none_of
from tests.support.etcd import wait_until_healthy
from tests.support.nodes import running_nodes
from tests.support.postgres import running_standby
from tests.support.programs import killed, paused
from tests.support.waiting import wait_until

OUTAGE_SECONDS = 6
QUIET_SECONDS = 12
"""Longer than the interval at which a worker compares the stores."""


def check_no_alarm(site):
    yield from site.check_agreement()
    time.sleep(QUIET_SECONDS)
    yield none_of("stores that the log has named", site.in_log())
    notices = {line for lines in site.lines("notices:") for line in lines}
    yield none_of("notices", notices - {"notices: []"})
    yield none_of("stores that the doctor names", site.in_doctor())


def restarts(site):
    site.start_application()
    for programs in [site.node], site.workers + site.webs, [site.node, *site.workers]:
        with killed(*programs):
            pass
        wait_until_healthy([site.node])
        site.wait_for_load()
        site.postgres.stop()
        site.postgres.start()
        site.wait_for_load()
    yield from check_no_alarm(site)


def outages(site):
    site.start_application()
    with killed(site.node):
        time.sleep(OUTAGE_SECONDS)
    wait_until_healthy([site.node])
    site.postgres.stop()
    time.sleep(OUTAGE_SECONDS)
    site.postgres.start()
    site.wait_for_load()
    with paused(*(each.pid for each in site.workers)):
        time.sleep(OUTAGE_SECONDS)
    yield from check_no_alarm(site)


def failover(site):
    """The primary crashes, and its synchronous standby takes over."""
    primary = site.postgres
    standby = site.enter_context(running_standby(primary))
    primary.rows("ALTER SYSTEM SET synchronous_standby_names = '*'")
    primary.rows("SELECT pg_reload_conf()")
    wait_until(lambda: primary.count("pg_stat_replication WHERE sync_state = 'sync'"))
    site.start_application()
    primary.stop()
    site.callback(primary.start)  # its context manager expects a running server
    site.promote(standby)
    site.wait_for_load()
    yield from check_no_alarm(site)


def upgrade(site):
    """Processes of the release run first, then beside new ones, then alone, and finally stop."""
    site.start_application("old-", PYTHONPATH=site.path_of_release())
    site.start_application()
    site.wait_for_load(200)
    with killed(site.workers[1], site.webs[1]):
        site.wait_for_load(100)
    site.wait_for_load(200)
    yield "the old worker stops cleanly", site.workers.pop(0).stop() == 0
    site.webs.pop(0).kill()
    site.wait_for_load()
    yield from check_no_alarm(site)


def staging_with_prefix(site):
    yield from staging(site, NAME_PREFIX="staging.")


def staging_with_cluster(site):
    with running_nodes(site.directory / "staging", 1) as [node]:
        yield from staging(site, URING_ENDPOINTS=node.address)


def staging(site, **variables):
    """The copy is made during an outage, so it has production's changes in its outbox."""
    postgres = site.postgres
    site.start_application()
    with killed(site.node):
        site.wait_for_load()
        postgres.rows("CREATE DATABASE staging")
        dump = postgres.run("pg_dump", postgres.url)
        postgres.run("psql", "-X", postgres.url.replace("/postgres", "/staging"), text=dump)
    wait_until_healthy([site.node])
    site.stop_load()
    wait_until(lambda: not postgres.count("uring_outbox"), "the relay", interval=0.3)
    # With other data in production, each of the copied changes would do harm there.
    postgres.rows("UPDATE timers SET token = 'later', due = now() + interval '1 day'")
    site.repair()
    before = site.stored()

    variables["PGDATABASE"] = "staging"
    copies = [site.start_role(f"staging-{role}", role, **variables) for role in ("worker", "web")]
    wait_until(lambda: "notices:" in copies[0].output, "the staging worker's start")
    found = summary(site.repair(**variables))
    yield f"a repair in staging finds {found}", found["missing"] > 0
    yield from check_no_alarm(site)
    yield none_of("changes in production", before ^ site.stored())
    yield "staging is still running", not any(each.has_exited for each in copies)


def idle(site):
    def positions():
        revision = site.node.call("maintenance/status")["header"]["revision"]
        return revision, site.postgres.rows("SELECT pg_snapshot_xmax(pg_current_snapshot())")

    site.start_application()
    yield from site.check_agreement()
    site.postgres.rows("DELETE FROM chain")
    time.sleep(QUIET_SECONDS)
    before = positions()
    time.sleep(QUIET_SECONDS * 2)
    after = positions()
    yield f"the revision and the next transaction ID stay at {before}: {after}", before == after
