"""Workers and nodes are upgraded one by one."""

from tests.long.upgrade.named_ring import RING
from tests.long.upgrade.named_ring.nodes import running_old_nodes, upgrade_node
from tests.support.etcd import running_etcd

WORKERS = ("a", "b", "c")
DIRECTIONS = {("old", "new"), ("new", "old")}


def on_nodes(site):
    nodes = site.enter_context(running_old_nodes(site.directory, site.pythons["old"]))
    site.create_ring(",".join(node.address for node in nodes))
    yield from start_mixed_workers(site)
    yield from exchange(site, "old", "on old nodes")

    # The workers use the first node that works, so old and new nodes take turns changing the ring.
    for node, age in zip(nodes, ("new", "old", "new"), strict=True):
        before = site.moves()
        with site.visitor(age):
            upgrade_node(node)
        yield check_directions(site.moves() - before, f"as node {node.server.node_id} is upgraded")

    yield from upgrade_workers(site)
    expected = {"is_settled": True, "owners": site.owners(), "rings": [RING]}
    found = site.look_up("old")
    yield f"an old client looks up the ring: {found}", found == expected
    yield from check_end(site)


def on_etcd(site):
    (member,) = site.enter_context(running_etcd(site.directory / "etcd", 1))
    site.create_ring(f"etcd://{member.endpoint}")
    yield from start_mixed_workers(site)
    yield from upgrade_workers(site)
    yield from check_end(site)


def start_mixed_workers(site):
    for name in WORKERS:
        site.start(name, "old")
    site.settle()
    yield site.restart("a", "new")


def upgrade_workers(site):
    yield from exchange(site, "old", "before the workers' upgrade")
    # A worker can go back with the directory that the new code has written.
    yield site.restart("b", "new")
    yield site.restart("a", "old")
    yield from exchange(site, "new", "after a worker's downgrade")
    yield site.restart("a", "new")
    yield site.restart("c", "new")
    yield from exchange(site, "old", "after the workers' upgrade")


def exchange(site, age, stage):
    before = site.moves()
    with site.visitor(age):
        pass
    yield check_directions(site.moves() - before, stage)


def check_directions(moves, stage):
    return f"vnodes move in both directions {stage}: {dict(moves)}", moves.keys() >= DIRECTIONS


def check_end(site):
    yield site.check_writes(site.noted("stored"))
    yield site.check_copies()
    yield site.check_blocks()
