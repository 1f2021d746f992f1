"""Bugs in a copy of the source, and the steps that make each of them lose data."""

import re
import shlex
import time
from collections.abc import Callable
from tempfile import TemporaryDirectory
from typing import NamedTuple

from tests.long.backups import RING
from tests.long.backups.edits import Edit
from tests.long.backups.history import Journal
from tests.long.backups.load import repeating, send_all
from tests.long.backups.situations import long_read
from tests.long.backups.tenants import Tenant
from tests.support.programs import paused

WAKE_SECONDS = 3
"""Ample time for one pass.  A correct worker publishes nothing, so there is nothing to wait for."""
BUSY_RESTORES = 150


def replaced_owner_wakes_up(site):
    """Its pass has begun before the pause, but reads the newest manifest only afterwards."""
    site.add("a")
    send_all(site, "write")
    site.restores.expect_every_write()
    previous = site.pause_at("stage")
    current = site.replace(previous)
    send_all(site, "write")
    site.restores.expect_every_write()
    current.kill()  # or its next pass would repair the backup
    with paused(site.nodes[0].pid):  # or the cluster's refusal could end the pass early
        previous.resume()
        time.sleep(WAKE_SECONDS)
    site.restores.restore()


def mistaken_abandon(site):
    """The new owner starts empty, and ``backup_keep`` passes immediately."""
    site.add("a", "b")
    send_all(site, "write", commits=3)
    site.restores.expect_every_write()
    lost = site.workers["b"]
    lost.kill()
    Journal(site.directory, lost.disk).lose()
    site.wait_until_expired(lost)
    site.ring.abandon("b")
    site.wait_until_balanced()
    site.restores.wait_until_current()
    site.workers["a"].kill()  # only a new process examines the chunks of earlier states again
    site.add("a")
    for _ in range(2):  # each round prunes
        site.restores.wait_until_current()
    with TemporaryDirectory(dir=site.directory) as target:
        warning = site.uring("ring", "restore", site.backup, target, "--ring", RING).stderr
    # Without the printed options, a user can only restore the newest state.
    printed = re.search(r"TARGET (--vnode \S+ --state \S+)", warning)
    site.restores.restore(*shlex.split(printed[1]) if printed else ())


def busy_set(site):
    """A set of files changes in bursts, which most passes run into."""
    site.add("a")
    tenant = Tenant(0, "set")
    send_all(site, "write", [tenant])
    site.restores.expect_every_write()
    with repeating(lambda: send_all(site, "write", [tenant], commits=300, pause=0.0005) or 0.05):
        for _ in range(BUSY_RESTORES):
            site.restores.restore_vnode(tenant.vnode)
            time.sleep(0.05)
    site.restores.expect_every_write()


class Bug(NamedTuple):
    description: str
    steps: Callable
    edits: list[Edit]

    def check_found(self, site):
        self.steps(site)
        faults = site.restores.faults
        first = f", such as {faults[0][:300]}" if faults else ""
        yield f"if {self.description}: {len(faults)} faults{first}", bool(faults)


BUGS = {
    "ownership": Bug(
        "a pass checks neither its ownership again, nor its sequence number",
        replaced_owner_wakes_up,
        [
            Edit(
                "worker_process/rounds.py",
                "if self._ownership(vnode) is not ownership:",
                "if False:",
            ),
            # The replacement has the same name, so either check would stop the previous owner.
            Edit("child_process/identity.py", "record.sequence <= stored.number", "True"),
        ],
    ),
    "sqlite": Bug(
        "a database is copied like any other file",
        long_read,
        [
            Edit(
                "child_process/capture.py",
                "self._copy(database, None)",
                "self._contents.scratch.copy_file(database.path)",
            )
        ],
    ),
    "skipping": Bug(
        "a database is skipped although its WAL has changed",
        long_read,
        [
            Edit(
                "child_process/capture.py",
                "(entry.status, entry.log) != (status_text(status), log)",
                "entry.status != status_text(status)",
            )
        ],
    ),
    "pruning": Bug(
        "pruning deletes chunks that a kept manifest uses",
        mistaken_abandon,
        [
            Edit(
                "child_process/pruning.py",
                "candidates[number] - manifest.chunks",
                "candidates[number] - self._folder.read_manifest(listed.newest).chunks",
            )
        ],
    ),
    "mistake": Bug(
        "a previous owner's last manifest stays only for backup_keep",
        mistaken_abandon,
        [Edit("child_process/pruning.py", "max(keep, TENURE_KEEP_SECONDS)", "keep")],
    ),
    "set": Bug(
        "a set of files is stored although it has changed during the copy",
        busy_set,
        [Edit("child_process/capture.py", "before.find_change(after)", "None")],
    ),
}
