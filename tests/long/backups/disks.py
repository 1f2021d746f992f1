"""The backup's disk fails under load.  This needs the namespaces of ``contrib.sandbox``."""

import random
import time

from contrib.sandbox import run
from tests.long.backups.load import busy_tenants, send_all
from tests.long.runner import none_of
from tests.support.programs import paused
from tests.support.waiting import wait_until

POWER_CUTS = 8


def _begin(site):
    site.add("a", "b")
    send_all(site, "write")
    site.restores.expect_every_write()


def when_not_busy(action):
    """The kernel refuses to unmount a disk, or to make it read-only, while a pass writes to it."""
    wait_until(lambda: action() or True, "an idle disk", ignoring=RuntimeError)


def power_cuts(site, disk):
    _begin(site)
    with busy_tenants(site) as outcomes:
        for _ in range(POWER_CUTS):
            time.sleep(random.uniform(0, 0.5))
            site.restores.expect_every_write()
            site.restores.restore_vnode(0)  # which adds the latest possible promise
            disk.shut_down()
            # Otherwise, the workers would repair the backup before it is examined.
            with paused(*(each.pid for each in site.running)):
                when_not_busy(disk.cut)
                site.restores.restore()
                site.restores.check()
    site.restores.expect_every_write()
    yield _no_failures(outcomes, f"during {POWER_CUTS} power cuts")


def full_disk(site, disk):
    def has_failed():
        disk.fill(left=0)  # pruning can free some space
        return _all_have_logged(site, "No space left on device")

    yield from _outage(site, lambda: wait_until(has_failed, "the failure"), disk.empty)


def read_only_disk(site, disk):
    def begin():
        when_not_busy(lambda: run("mount", "-o", "remount,ro", str(disk.path)))
        wait_until(lambda: _all_have_logged(site, "Read-only file system"), "the failure")

    yield from _outage(site, begin, lambda: run("mount", "-o", "remount,rw", str(disk.path)))


def _all_have_logged(site, text):
    return all(text in each.output for each in site.running)


def _outage(site, begin, end):
    _begin(site)
    with busy_tenants(site) as outcomes:
        begin()
        send_all(site, "write")
        written_at = time.time()
        site.add("c")
        site.remove("a")
        yield "vnodes move while the backup fails", set(site.owners()) == {"b", "c"}
        yield "the reported time stays behind", min(site.restores.complete_at()) < written_at
        site.restores.restore()
        end()
        site.restores.expect_every_write()
    site.restores.expect_every_write()
    site.restores.check()
    yield _no_failures(outcomes, "around the failure")


def _no_failures(outcomes, when):
    failures = [(outcome, count) for outcome, count in outcomes.items() if outcome[1] != 200]
    return none_of(f"failures among {outcomes.total()} requests {when}", failures)


FAULTS = (power_cuts, full_disk, read_only_disk)
