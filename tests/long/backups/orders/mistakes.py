"""Commands that must fail clearly, and change nothing."""

import shutil
import time

from msgspec.structs import replace

from tests.long.backups import RELEASE, VNODES
from tests.long.backups.load import steady_writes
from tests.long.backups.orders.commands import begin, lose, refused
from tests.long.rings.operations import replace_cluster
from tests.support.etcd import wait_until_healthy
from tests.support.older_release import older_source
from tests.support.programs import killed
from tests.support.waiting import wait_until
from uring.client.internal import ring_state_of
from uring.client.named_rings.backups.shared.format import read_header, write_header
from uring.client.named_rings.backups.shared.location import open_store


def _other_backup(site, **changes):
    folder = site.directory / f"other-{'-'.join(changes)}"
    shutil.copytree(site.backup / "1", folder / "1")
    write_header(open_store(str(folder)), replace(read_header(site.store), **changes))
    return folder


def wrong_commands(site):
    begin(site, "a", "b")
    recover = "recover", "--from", site.backup
    now = "--vnode", 1, "--before", time.time()
    yield refused(site, "still running", *recover, "--lost", "b")
    yield refused(site, "nobody", *recover, "--lost", "nobody")
    yield refused(site, "is not lost", *recover, "--everything")
    yield refused(site, "no vnode waits", "recover", "--start-empty")
    for text, backup in (
        ("'other'", _other_backup(site, ring="other")),
        ("another ring", _other_backup(site, lineages=frozenset([1]))),
        ("12 vnodes", _other_backup(site, size=12)),
    ):
        yield refused(site, text, "recover", "--from", backup, "--lost", "b")
        yield refused(site, text, "rollback", "--from", backup, *now)
    rollback = "rollback", "--from", site.backup
    yield refused(site, "before", *rollback, "--key", "ada", "--before", time.time() - 3600)
    yield refused(site, "matches 'typo'", *rollback, *now, "--file", "wal", "--file", "typo")


def older_nodes(site):
    for node in site.nodes:
        node.server.environment = {"PYTHONPATH": older_source(RELEASE)}
    replace_cluster(site.nodes)
    site.ring.create(VNODES)
    begin(site, "a", "b")
    with steady_writes(site):
        loss = lose(site, "b")
        source = "--from", site.backup
        text = "on all nodes"
        yield refused(site, text, "recover", *source, "--everything")
        yield refused(site, text, "rollback", *source, "--vnode", 0, "--before", time.time())
        for node in site.nodes:
            yield refused(site, text, *loss.arguments)
            with killed(node):
                node.server.environment = {}
            wait_until_healthy(site.nodes)
        wait_until(lambda: ring_state_of(site.ring).knows_orders, "the cluster's upgrade")
        yield loss.recover(site)
