"""The command for a quorum that is lost for good."""

import socket
from pathlib import Path
from random import Random
from typing import Any

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.stores import Crashed, Files, open_files, simulated_files
from tests.raft_node.store.base import sync
from tests.selection import slow
from tests.server.survivor import OLD_CLUSTER, fill
from tests.support.commands import get, value
from tests.support.disk import JOURNAL_BYTES
from uring.cli.commands.recover import recover as command
from uring.core.keyspace.commands import Grant, Lease
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.state_machine import StateMachine
from uring.raft_node.members.member import MemberRecord
from uring.raft_node.raft.types import (
    ConfState,
    HardState,
)
from uring.raft_node.store.directory import DataDirectory, open_directory
from uring.raft_node.store.failures import DirectoryError
from uring.server.recovery import new_cluster
from uring.server.recovery.new_cluster import COUNTER_GAP, require_finished
from uring.server.recovery.recover import apply_log, recover


def main(words: list[str]) -> int:
    """Run ``uring recover``, and return its exit code."""
    return CliRunner().invoke(command, words).exit_code


class RecoverTests(SynchronousTestCase):
    """A survivor of three, with one entry that is not known to be committed."""

    def setUp(self) -> None:
        self.path = Path(self.mktemp())
        directory = open_directory(self.path, 1, journal_bytes=JOURNAL_BYTES)
        fill(directory)
        directory.close()

    def test_without_yes_nothing_is_touched(self) -> None:
        """Without --yes the warning is all that happens."""
        self.assertEqual(main(["--id", "1", "--data-dir", str(self.path)]), 2)
        directory = open_directory(self.path, 1, journal_bytes=JOURNAL_BYTES)
        self.addCleanup(directory.close)
        self.assertEqual(directory.state.conf_state.voters, (1, 2, 3))
        self.assertEqual(list(self.path.parent.glob("*.backup-*")), [])

    def test_members_that_are_there(self) -> None:
        """The warning says where the log ends, and whether other members still listen."""
        directory = open_directory(self.path, 1, journal_bytes=JOURNAL_BYTES)
        with socket.socket() as member:
            member.bind(("127.0.0.1", 0))
            member.listen()
            address = f"127.0.0.1:{member.getsockname()[1]}"
            transaction = directory.state.begin()
            transaction.addresses = {2: MemberRecord(address).line()}
            transaction.commit(3, 1)
            directory.close()
            output = CliRunner().invoke(command, ["--id=1", f"--data-dir={self.path}"]).stdout
        self.assertIn("ends with entry 5 of term 3", output)
        self.assertIn(f"Something listens at {address}", output)

    @slow
    def test_survivor_is_alone_and_keeps_all_it_has(self) -> None:
        """The survivor votes alone, in a new term and cluster, with every entry of its log."""
        self.assertEqual(main(["--id", "1", "--data-dir", str(self.path), "--yes"]), 0)
        directory = open_directory(self.path, 1, journal_bytes=JOURNAL_BYTES)
        self.addCleanup(directory.close)
        self.assertEqual(directory.state.conf_state, ConfState(voters=(1,)))
        self.assertEqual(set(directory.state.member_addresses), {1})
        self.assertEqual(directory.log.hard_state, HardState(term=4, vote=0, commit=5))
        self.assertNotIn(directory.identity.cluster_id, (OLD_CLUSTER, new_cluster.UNFINISHED))
        self.assertEqual(value(StateMachine().query(directory.state, get("a"))), "1")
        self.assertEqual(value(StateMachine().query(directory.state, get("b"))), "2")

    def test_long_log_is_written_piece_by_piece(self) -> None:
        """The memory for a log of any length is bounded, as in a running node."""
        directory = open_directory(self.path, 1, journal_bytes=JOURNAL_BYTES)
        self.addCleanup(directory.close)
        directory.state.gather_bytes = 1
        self.assertEqual(apply_log(directory), 5)
        self.assertTrue(directory.state._pending.current.is_empty)

    def test_directory_as_it_was_is_kept(self) -> None:
        """A copy of the directory from before can be opened, is unchanged, and is private."""
        self.path.chmod(0o755)
        main(["--id", "1", "--data-dir", str(self.path), "--yes"])
        (copy,) = self.path.parent.glob(f"{self.path.name}.backup-*")
        self.assertEqual(copy.stat().st_mode & 0o777, 0o700)
        directory = open_directory(copy, 1, journal_bytes=JOURNAL_BYTES)
        self.addCleanup(directory.close)
        self.assertEqual(directory.state.conf_state.voters, (1, 2, 3))
        self.assertEqual(directory.identity.cluster_id, OLD_CLUSTER)

    def test_running_node_is_left_alone(self) -> None:
        """A directory that a process has open is refused, before anything is copied."""
        directory = open_directory(self.path, 1, journal_bytes=JOURNAL_BYTES)
        self.addCleanup(directory.close)
        self.assertEqual(main(["--id", "1", "--data-dir", str(self.path), "--yes"]), 6)
        self.assertEqual(list(self.path.parent.glob("*.backup-*")), [])

    def test_wrong_id_and_missing_directory_are_refused(self) -> None:
        """Another node's directory, none at all, and no id each end with a non-zero code."""
        self.assertEqual(main(["--id", "2", "--data-dir", str(self.path), "--yes"]), 6)
        self.assertEqual(main(["--id", "1", "--data-dir", str(self.path / "no"), "--yes"]), 6)
        self.assertEqual(main(["--yes"]), 2)

    def test_foreign_directory_is_left_alone(self) -> None:
        """A directory that is not a node's stays as it is, whoever runs the command."""
        self.path.parent.joinpath("var").mkdir()
        (self.path.parent / "var" / "file").touch()
        words = ["--id", "1", "--data-dir", str(self.path.parent / "var"), "--yes"]
        self.assertEqual(main(words), 6)
        self.assertEqual(
            [path.name for path in (self.path.parent / "var").iterdir()],
            ["file"],
        )

    def test_node_without_a_cluster(self) -> None:
        """A node that never belonged to a cluster has nothing to recover."""
        path = self.path / "new"
        open_directory(path, 1, journal_bytes=JOURNAL_BYTES).close()
        words = ["--id", "1", "--data-dir", str(path), "--advertise", "127.0.0.1:1", "--yes"]
        self.assertEqual(main(words), 6)


class NewClusterTests(SynchronousTestCase):
    """The remains of the old cluster, on a simulated disk."""

    def setUp(self) -> None:
        simulated = simulated_files(Random(1))
        simulated.__enter__()
        self.addCleanup(simulated.__exit__, None, None, None)

    def survivor(self, seed: int = 1) -> Files:
        """Return the disk of a node that was killed."""
        files = Files(Random(seed))
        directory = open_files(files, 1)
        fill(directory)
        sync(directory.state)
        return files

    def check(self, directory: DataDirectory) -> None:
        """See that a directory is that of a new cluster, and has nothing of the old one."""
        require_finished(directory)
        log, state, machine = directory.log, directory.state, StateMachine()
        self.assertNotEqual(directory.identity.cluster_id, OLD_CLUSTER)
        self.assertEqual(state.conf_state, ConfState(voters=(1,)))
        self.assertEqual(set(state.member_addresses), {1})
        self.assertEqual(value(machine.query(state, get("b"))), "2")
        # New members get a snapshot, and never the changes of the old members.
        self.assertEqual((log.first_index(), log.last_index()), (6, 5))
        # Revisions that the lost majority may have assigned are not assigned again.
        self.assertGreaterEqual(machine.revision(state), 3 + COUNTER_GAP)
        data = encode(Proposal(9, 1, 1, 1, [Grant(5000)]))
        results = machine.apply(state.begin(), 6, data).results
        assert results is not None and isinstance(results[0], Lease)
        self.assertGreater(results[0].id, 1 + COUNTER_GAP)

    def test_nothing_of_the_old_cluster(self) -> None:
        """The log holds no old members, and revisions and lease IDs begin far above the old."""
        directory = open_files(self.survivor(), 1)
        recover(directory, None)
        self.check(directory)

    @slow
    def test_interrupted_anywhere(self) -> None:
        """After a crash or a power cut at any step the old cluster is safe, and it is repeated."""
        interrupted = 0
        for step in range(1, 200):
            for power in (False, True):
                files = self.survivor(step)
                directory = open_files(files, 1)
                files.crash_in = step
                try:
                    recover(directory, None)
                except Crashed:
                    interrupted += 1
                else:
                    files.crash_in = 0
                    self.assertGreater(interrupted, 10)
                    return
                if power:
                    files.lose_power()
                self.again(files, step)
        self.fail("it does not come to an end")

    def again(self, files: Files, step: int) -> None:
        directory: Any = open_files(files, 1)
        if directory.identity.cluster_id == OLD_CLUSTER:
            # Nothing was changed yet: it is still an ordinary member.
            self.assertEqual(directory.state.conf_state.voters, (1, 2, 3), step)
            self.assertEqual((directory.log.first_index(), directory.log.last_index()), (1, 5))
        elif directory.identity.cluster_id == new_cluster.UNFINISHED:
            self.assertRaises(DirectoryError, require_finished, directory)
        else:
            self.check(directory)  # the last step was the interrupted one
        recover(directory, None)
        self.check(directory)
        self.check(open_files(files, 1))
