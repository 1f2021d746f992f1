"""Commands that must fail clearly, and change nothing."""

import shutil
import time

from msgspec.structs import replace

from tests.long.backups.orders.commands import begin, refused
from uring.client.ring_files.backups.shared.format import read_header, write_header
from uring.client.ring_files.backups.shared.location import open_store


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
    yield refused(site, "before", *rollback, "--vnode", 0, "--before", time.time() - 3600)
    yield refused(site, "matches 'typo'", *rollback, *now, "--file", "wal", "--file", "typo")
