"""A loader's disk fails.  This needs the namespaces of ``contrib.sandbox``."""

from contrib import sandbox
from contrib.disks import Ext4
from tests.long.backups.breakpoints import IN_A_LOAD, IN_A_ROLLBACK
from tests.long.backups.disks import when_not_busy
from tests.long.backups.load import send_all, steady_writes
from tests.long.backups.orders import commands
from tests.long.backups.orders.commands import begin, lose, no_failures, still_closed
from tests.long.backups.orders.rollbacks import replaced_writes
from tests.long.backups.tenants import Tenant, of_vnodes


def _mount(site, name):
    disk = Ext4(site.new_machine(name).root.parent, megabytes=512)
    site.callback(sandbox.works, "umount", "-l", str(disk.path))
    return disk


def power_cuts(site):
    """The tenants never sync, so only those on another disk get writes during the cuts."""
    disk = _mount(site, "a")

    def cut(worker):
        disk.shut_down()
        worker.kill()
        when_not_busy(disk.cut)

    def sync():
        sandbox.run("sync", "--file-system", str(disk.path))

    begin(site, "a", "b")
    tenant = Tenant(site.vnodes_of("a")[0], "set")
    mistake = commands.make_mistake(site, [tenant])
    with steady_writes(site, of_vnodes(*site.vnodes_of("b"))) as failures:
        for step in IN_A_ROLLBACK[1:]:
            undone = site.history.last_state(tenant)
            sync()
            commands.interrupt(site, mistake.arguments, [step], cut)
            mistake.expect_undone(site)
            is_kept = undone in replaced_writes(site.workers["a"], tenant)
            yield f"a power cut at {step} deletes nothing", is_kept
    yield no_failures(failures)
    send_all(site, "write")
    sync()
    commands.interrupt(site, lose(site, "b").arguments, IN_A_LOAD, cut)
    cut(site.workers["a"])
    site.add("a")


def full_disk(site):
    disk = _mount(site, "a")
    begin(site, "a", "b")
    with steady_writes(site) as failures:
        loss = lose(site, "b")
        disk.fill(left=15_000_000)  # less than the reserve, but enough for its own tenants
        yield "the vnodes stay closed", still_closed(site, *loss.arguments) == loss.vnodes
        site.add("c")
        yield "a joining worker gets them first", site.vnodes_of("c") == loss.vnodes
        disk.empty()
    yield no_failures(failures, loss.vnodes)
