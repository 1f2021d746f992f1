"""With the data in etcd, calls have the same results and errors as with a node."""

from tests.client.all_classes.base import BlockingTestCase, for_all_classes
from tests.selection import slow
from tests.support.etcd import running_etcd
from uring.errors import UringError

VARYING = {"id", "token", "created", "seconds", "exact", "lease", "key", "keys", "plan", "revision"}
MIB = 1 << 20


def steady(found):
    """Return a result without the fields that depend on chance, time and revisions."""
    if isinstance(found, dict):
        return {name: steady(each) for name, each in found.items() if name not in VARYING}
    return [steady(each) for each in found] if isinstance(found, list) else found


def outcomes(client):
    found = []

    def call(name, *arguments, **options):
        try:
            result = getattr(client, name)(*arguments, **options)
        except UringError as error:
            found.append((name, type(error)))
        else:
            found.append((name, None if name == "put" else steady(result)))

    call("version")
    call("timeline", -1)
    call("is_member", 0)
    call("ring_size")
    call("add_ring_node", "a")
    for size in (8, 8, 16, "8"):
        call("set_ring_size", size)
    call("ring_size")
    call("add_ring_node", "a/b")
    call("commit_ring", client.plan_ring(["c"])["plan"])
    call("plan_ring", ["d"])
    call("ring_vnode", 3)
    call("ring_vnode", -1)
    call("ring_handoffs")
    for node in ("c", "c", ""):
        call("remove_ring_node", node)
    call("ring_nodes")
    call("abandon_ring_node", "x")
    client.ring("users").create(4)
    for ring in ("users", "none"):
        call("ring_nodes", ring=ring)
        call("ring_vnode", 3, ring=ring)
        call("ring_handoffs", ring=ring)
        call("remove_ring_node", "a/b", ring=ring)
    call("commit_ring", client.plan_ring(["c"], ring="users")["plan"])
    for value in (b"\xff", '"' * MIB, "v" * (7 * MIB // 4), "v" * 4 * MIB):
        call("put", "k", value)
        call("delete", "k")
    found.append(client.page(limit=5.0).items)
    call("page", "", None, 0)
    call("batch", [("Put", {"key": "k", "store": "v"}), ("Get", {"key": "x"}), ("Nope", {})])
    call("batch", [])
    with client.lock("jobs", witness=False):
        call("all_locks")
        call("lock_queue", "jobs")
        call("all_leases")
    call("break_lock", "jobs")
    call("all_schedules")
    call("all_timers")
    call("all_partitions")
    call("add_token", "read")
    call("remove_token", "none")
    call("tokens")
    call("add_token", "admin", "ops")
    call("tokens")
    call("get", "k")
    call("version")
    return found


@slow
class WithOwnNode(BlockingTestCase):
    async def start_node(self):
        return (await self.formed(1)).servers[0].address


@for_all_classes(base=WithOwnNode)
class OperationTests:
    def test_etcd_gives_the_same_outcomes_as_a_node(self):
        # Leases have no prefix, so a shared etcd would also list those of other tests.
        (server,) = self.enterContext(running_etcd(self.directory / "etcd", 1))
        on_etcd = outcomes(self.new_client(f"etcd://{server.endpoint}/{type(self).__name__}"))
        for direct, by_node in zip(on_etcd, outcomes(self.new_client()), strict=True):
            self.assertEqual(direct, by_node)
