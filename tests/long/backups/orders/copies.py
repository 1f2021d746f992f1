"""Another disk has, or has had, a copy of a vnode that is loaded from the backup."""

from tests.long.backups.load import send_all
from tests.long.backups.orders import commands
from tests.long.backups.orders.commands import begin, lose, run
from tests.long.backups.tenants import of_vnodes
from tests.long.rings.operations import replace_cluster
from tests.support.waiting import wait_until
from uring.cli.exit_codes import CONFLICT, OK
from uring.client.internal import ring_state_of


def _kept(site):
    vnodes = enumerate(ring_state_of(site.ring).vnodes)
    return {number for number, it in vnodes for copy in it.copies if copy.status == "kept"}


def _files(worker, vnodes):
    return [each.files(worker.root).read() for each in of_vnodes(*vnodes)]


def dropped_copy(site):
    """The order comes before the sender has reported its drop, and a sidecar leaves a file."""
    begin(site, "a")
    sender = site.pause_at("drop", lambda: site.start_worker("b"))
    site.workers["b"].kill()
    site.pause_at("list", sender.resume).kill()
    site.wait_until_expired(sender)
    loss = commands.give_up(site, site.workers["b"])
    dropped = {it for it in loss.vnodes if not (sender.root / str(it)).exists()}
    for vnode in dropped:
        (sender.root / str(vnode)).mkdir()
        (sender.root / str(vnode) / "leftover").write_text("of a sidecar")
    run(site, *loss.arguments, codes=[OK, CONFLICT])
    yield f"the order lists the dropped {dropped} as kept", dropped and dropped <= _kept(site)
    site.add("a")
    wait_until(lambda: dropped.isdisjoint(_kept(site)), "the sender's correction")
    yield "no leftover is served", not list(sender.root.glob("[0-9]*/leftover"))


def preferred_copy(site):
    """The operator chooses a sender's copy while the order is open."""
    begin(site, "a")
    site.pause_at("serve", lambda: site.start_worker("b"))
    loss = lose(site, "b")
    with (
        commands.paused_loader(site, loss.arguments, "download") as loader,
        commands.moved_away(site.backup),
    ):
        yield "the sender's copies are kept", _kept(site) == set(loss.vnodes)
        loader.resume()
        result = run(site, "recover", "--force", "--prefer", "a")
        yield "--prefer serves them without the backup", result["served"]
        send_all(site, "write")


def forgotten_replacement(site):
    """A restored cluster can bar only the directory that it knows under a lost worker's name."""
    begin(site, "a", "b")
    path = site.directory / "cluster.backup"
    site.uring("backup", path).check_returncode()
    yield lose(site, "b").recover(site)
    begin(site, "b")
    replacement = site.workers["b"]
    loss = lose(site, "b")
    replace_cluster(site.nodes, path)
    yield loss.recover(site)
    send_all(site, "write")
    workers = site.workers["a"], replacement
    before = [_files(each, loss.vnodes) for each in workers]
    replacement.start()
    wait_until(lambda: ring_state_of(site.ring).suspended == len(loss.vnodes), "the dispute")
    yield "an operator must decide", not run(site, "recover", codes=[CONFLICT])["served"]
    run(site, "recover", "--force", "--prefer", "a")
    yield "the other copies are kept", _kept(site) == set(loss.vnodes)
    yield "no file has changed", [_files(each, loss.vnodes) for each in workers] == before
    replacement.kill()
