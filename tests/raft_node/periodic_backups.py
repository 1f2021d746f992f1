"""A node that makes periodic backups, on a simulated clock."""

from pathlib import Path
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.support.commands import put
from tests.support.disk import ManualDisk
from tests.support.node_harness import NodeHarness, make_harness
from uring.core.diagnosis.diagnose import diagnose_from_node
from uring.core.diagnosis.findings import Finding, Kind
from uring.raft_node.backup.directory import Archive
from uring.raft_node.backup.note import NOTE, BackupNote
from uring.raft_node.backup.schedule import PeriodicBackups

NOW = 1_800_000_000.0
"""A whole hour, as it happens."""
HOUR = 3600.0


class PeriodicTestCase(SynchronousTestCase):
    """A node of one, its wall clock, and a directory."""

    def setUp(self) -> None:
        self.harness = make_harness(self.mktemp())
        self.addCleanup(self.harness.close)
        self.harness.settle()
        self.harness.submit(put("a", "1"))
        self.harness.settle()
        self.wall = NOW - self.harness.clock.seconds()
        self.harness.node.context.facts = lambda: {
            "wall_time": self.wall + self.harness.clock.seconds()
        }
        self.path = Path(self.mktemp())
        self.path.mkdir()
        self.reserve = 0
        self.keep = 3
        self.thread = ManualDisk()
        self.periodic = self.make(self.harness)

    def make(self, harness: NodeHarness) -> PeriodicBackups:
        directory = harness.node.context.directory
        instance = directory.identity.instance_id.hex()
        note = BackupNote(directory.path / NOTE, instance, directory.log.last_index())
        self.addCleanup(note.close)
        found = PeriodicBackups(
            harness.node.context,
            harness.node.engine.begin_backup,
            lambda cluster: Archive(self.path, cluster, 1, self.keep, self.reserve, note),
            self.thread,
            HOUR,
        )
        self.addCleanup(found.stop)
        found.start()
        return found

    def work(self) -> None:
        """Let both disks work until neither has anything to do."""
        for _ in range(200):
            if not (self.thread.pending or self.harness.background.pending):
                return
            while self.thread.pending:
                self.thread.run_one()
            self.harness.settle()
        self.fail("it does not come to an end")

    def pass_time(self, seconds: float) -> None:
        """Let time pass in steps, and all disks work."""
        for _ in range(round(seconds / 10)):
            self.harness.clock.advance(10)
            self.harness.settle()
            self.work()

    def names(self) -> list[str]:
        return sorted(path.name for path in self.path.iterdir())

    def status(self) -> dict[str, Any]:
        shown: dict[str, Any] = self.harness.node.engine.status()["backup"]
        return shown

    def findings(self) -> dict[Kind, Finding]:
        """Return the findings about backups that the dashboard shows."""
        engine = self.harness.node.engine
        found = diagnose_from_node(engine.status(), engine.cluster())
        return {each.kind: each for each in found if "backup" in each.kind}
