"""One tenant or one vnode returns to an earlier state."""

from tests.long.backups.breakpoints import IN_A_ROLLBACK
from tests.long.backups.load import send_all, steady_writes
from tests.long.backups.orders import commands
from tests.long.backups.orders.commands import begin, make_mistake, no_failures, run
from tests.long.backups.tenants import Tenant, of_vnodes, other_than
from tests.support.waiting import wait_until
from uring.cli.exit_codes import CONFLICT


def replaced_writes(worker, tenant):
    """Return the IDs of the tenant's writes in the files that were set aside."""
    files = tenant.files(worker.root)
    writes = []
    for path in worker.root.glob(f".replaced/{tenant.vnode}-*/{tenant.kind}"):
        files.path = path
        writes += files.read()
    return writes


def one_tenant(site):
    tenant = Tenant(1, "wal-open")
    neighbors = [each for each in of_vnodes(tenant.vnode) if each != tenant]
    mistake = make_mistake(site, [tenant])
    undone = site.history.last_state(tenant)
    owner = commands.owner_of(site, tenant.vnode)
    send_all(site, "write", neighbors)
    logged = len(owner.output)
    with steady_writes(site, other_than([tenant])) as failures:
        mistake.roll_back(site)
    yield no_failures(failures)
    if site.program == "router":
        log = owner.output[logged:]
        yield "its neighbors save their state", all(f"saved {it}." in log for it in neighbors)
    yield "the undone write is set aside", undone in replaced_writes(owner, tenant)
    run(site, "discard", owner.name)
    wait_until(lambda: not list(owner.root.glob(".replaced/*")), "the discard")


def one_vnode(site):
    mistake = make_mistake(site, of_vnodes(2))
    with steady_writes(site, other_than(mistake.states)) as failures:
        mistake.roll_back(site)
    yield no_failures(failures)


def crash_at_each_step(site, crash):
    tenants = [Tenant(0, "wal"), Tenant(0, "set")]
    mistake = make_mistake(site, tenants)
    undone = {each: site.history.last_state(each) for each in tenants}
    with steady_writes(site, other_than(tenants)):
        commands.interrupt(site, mistake.arguments, IN_A_ROLLBACK, crash)
        mistake.expect_undone(site)
    owner = commands.owner_of(site, 0)
    for tenant, write in undone.items():
        yield f"the undone write of {tenant} is set aside", write in replaced_writes(owner, tenant)


def killed_owner(site):
    begin(site, "a")
    yield from crash_at_each_step(site, lambda worker: worker.kill())


def open_file(site):
    begin(site, "a")
    tenant = Tenant(1, "file")
    mistake = make_mistake(site, [tenant])
    send_all(site, "leave_open", [tenant])
    with steady_writes(site, other_than([tenant])) as failures:
        result = run(site, *mistake.arguments, codes=[CONFLICT])
        yield "the command cancels its blocked rollback", result["cancelled"] and result["served"]
        send_all(site, "close", [tenant])
        send_all(site, "write", [tenant])
        mistake.roll_back(site)
    yield no_failures(failures, [tenant.vnode])


def abandoned(site):
    begin(site, "a", "b")
    tenants = of_vnodes(*site.vnodes_of("b"))
    with steady_writes(site, other_than(tenants)) as failures:
        mistake = commands.kill_after_backup(site, of_vnodes(tenants[0].vnode))
        commands.give_up(site, site.workers["b"])
        commands.expect_empty(site, tenants)
        run(site, "abandon", "b")
        send_all(site, "write", tenants)
        site.restores.wait_until_current()
        mistake.roll_back(site)
    yield no_failures(failures)
