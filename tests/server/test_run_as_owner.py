"""Tools that root runs leave nothing behind that the node's user cannot use."""

import os
from pathlib import Path

from click.testing import CliRunner
from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.platforms.features import needs_procfs
from tests.selection import slow
from tests.server.survivor import fill
from tests.support.disk import JOURNAL_BYTES
from uring.cli.commands.recover import recover
from uring.raft_node.store.directory import open_directory
from uring.server.options import Options, Settings
from uring.server.run_as_owner import as_owner
from uring.server.startup_checks import backup_problem, problems

SOMEBODY = 12345


class OwnerTests(SynchronousTestCase):
    def setUp(self) -> None:
        if os.geteuid() != 0:
            raise SkipTest("only root can act as somebody else")

    def test_files_belong_to_the_owner(self) -> None:
        """New files belong to the owner of the directory, and the process is root again later."""
        path = Path(self.mktemp())
        path.mkdir()
        os.chown(path, SOMEBODY, SOMEBODY)
        descriptor = os.open(path, os.O_RDONLY)  # the way there may be closed to others
        self.addCleanup(os.close, descriptor)
        groups = os.getgroups()
        with as_owner(path):
            os.close(os.open("file", os.O_CREAT, dir_fd=descriptor))
        found = (path / "file").stat()
        self.assertEqual((found.st_uid, found.st_gid), (SOMEBODY, SOMEBODY))
        self.assertEqual((os.geteuid(), os.getgroups()), (0, groups))


@needs_procfs
class DynamicUserTests(SynchronousTestCase):
    """A data directory as systemd makes it for DynamicUser=yes.

    It is a link into a directory that only root can enter.
    """

    def setUp(self) -> None:
        if os.geteuid() != 0:
            raise SkipTest("only root can act as somebody else")
        base = Path(self.mktemp()).absolute()
        self.private = base / "private"
        self.private.mkdir(parents=True)
        self.private.chmod(0o700)
        self.path = base / "uring"
        self.path.symlink_to("private/uring")
        directory = open_directory(self.private / "uring", 1, journal_bytes=JOURNAL_BYTES)
        fill(directory)
        directory.close()
        (self.private / "backups").mkdir()
        for each in self.private.rglob("*"):
            os.chown(each, SOMEBODY, SOMEBODY)

    def tearDown(self) -> None:
        owners = {each.stat().st_uid for each in self.private.rglob("*")}
        self.assertEqual(owners, {SOMEBODY})

    def recover(self, node_id: int, *words: str) -> str:
        words = (f"--id={node_id}", f"--data-dir={self.path}", *words)
        return CliRunner().invoke(recover, words).output

    def test_recover(self) -> None:
        """The node is recovered, and the copy of its old data is as private as the data."""
        self.assertIn("The log of node 1 ends with entry 5 of term 3", self.recover(1))
        self.assertIn(f"{self.path}: belongs to node 1, not 2", self.recover(2))
        self.assertIn("is now the only member", self.recover(1, "--yes"))
        self.assertEqual(len(list(self.private.glob("uring.backup-*"))), 1)

    def settings(self, node_id: int) -> Settings:
        options = Options()
        words = ["-e", "127.0.0.1:0", "--advertise=127.0.0.1:1", f"--id={node_id}"]
        words += [f"--data-dir={self.path}", f"--backup-dir={self.private / 'backups'}"]
        options.parseOptions(words)
        return options.settings

    @slow
    def test_check_config(self) -> None:
        """The directories can be used; errors name the path that was given."""
        from twisted.internet import reactor

        self.assertIsNone(backup_problem(self.settings(1)))
        self.assertEqual(problems(self.settings(1), reactor), [])
        (problem,) = problems(self.settings(2), reactor)
        self.assertIn(f"{self.path}: belongs to node 1, not 2", problem)
        reactor.runUntilCurrent()  # type: ignore[attr-defined] # closes the ports
