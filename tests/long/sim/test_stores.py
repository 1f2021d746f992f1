"""The real stores over a disk that forgets: log and state as one state machine, with power cuts."""

from contextlib import ExitStack
from random import Random
from typing import Any
from unittest.mock import patch

from hypothesis import Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    initialize,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)
from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.bugs import planted
from tests.long.sim.stores import Crashed, Files, open_files, simulated_files
from tests.raft_node.store.base import entry, merge, sync, write
from tests.selection import property_test, slow
from tests.support.properties import examples
from uring.raft_node.raft.types import Entry, HardState
from uring.raft_node.store import state_writer, value_log
from uring.raft_node.store.directory import DataDirectory
from uring.raft_node.store.failures import DirectoryError, StoreDamaged
from uring.raft_node.store.journal import PAGE, JournalFull
from uring.raft_node.store.leveldb import flush

BIG = 1 << 40
KEYS = st.sampled_from((b"a", b"b", b"d"))
VALUES = st.sampled_from((b"", b"1", b"2", b"3" * 300, b"4" * 9000))
CRASH = st.just(0) | st.integers(1, 12)
"""The touch of the disk at which the process ends; 0 for never."""
BUGS = (
    "LevelDB's write-ahead log is trusted",
    "the journal is not synced",
    "the journal is released without a flush",
    "the directory of the database is not synced",
    "a new database is marked complete after its flush",
    "appended values are not synced before a flush",
    "values that are written while a flush begins are stored in files",
)


class PowerMachine(RuleBasedStateMachine):
    """Synced data survives; of the rest, a prefix of whole transactions does.

    The journal is synced, so that the log loses nothing but the record that was being written when
    the process ended.  The state may fall back, but not past what was synced, and it is then as it
    was at its applied index.
    """

    def __init__(self) -> None:
        super().__init__()
        self.stack = ExitStack()
        self.stack.enter_context(simulated_files(Random(1)))
        self.stack.enter_context(patch.object(value_log, "FILE_BYTES", 1))
        self.stack.enter_context(patch.object(value_log, "UNFLUSHED_BYTES", 1000))
        self.log: list[Entry] = []
        """All entries, from index 1 on, as they must be; some may be compacted."""
        self.possible: list[Entry] | None = None
        """The same if the write that was interrupted has taken place."""
        self.hard = {HardState()}
        self.term = 1
        self.states: dict[int, dict[bytes, bytes]] = {0: {}}
        self.synced = self.applied = self.committed = self.compacted = 0
        self.deleted = b"c"
        """The end of the appended keys that were deleted; a crash may bring them back."""

    @initialize(seed=st.integers(0, 1000))
    def begin(self, seed: int) -> None:
        self.files = Files(Random(seed), journal_bytes=20 * PAGE)
        self.open()

    def open(self) -> None:
        self.files.begin()
        self.directory: DataDirectory = open_files(self.files, 1)
        log, state = self.directory.log, self.directory.state
        found = log.entries(log.first_index(), log.last_index() + 1, BIG)
        expected = [self.log] if self.possible is None else [self.log, self.possible]
        for entries in expected:
            if entries[log.first_index() - 1 :] == found:
                self.log, self.possible = entries, None
                break
        else:
            raise AssertionError(f"the log holds {found}, not one of {expected}")
        kept = evolved(log.hard_state)
        assert kept in {evolved(hard) for hard in self.hard}, f"{kept}, not one of {self.hard}"
        self.hard = {log.hard_state}
        assert self.synced <= state.applied_index <= self.applied
        self.applied = self.synced = state.applied_index
        self.states = {i: each for i, each in self.states.items() if i <= self.applied}
        self.check_state()

    def check_state(self) -> None:
        """Compare all keys, except for those that may be deleted or not."""
        found = dict(self.directory.state.iterate(b""))
        for content in (found, expected := dict(self.states[self.applied])):
            for key in [key for key in content if b"c" < key < self.deleted]:
                del content[key]
        assert found == expected

    def guarded(self, crash_in: int, act: Any) -> bool:
        """Do something, unless the process ends meanwhile; then power may be cut, too."""
        self.files.crash_in = crash_in
        try:
            act()
        except Crashed:
            if self.files.random.random() < 0.5:
                self.files.lose_power()
            self.open()
            return False
        self.files.crash_in = 0
        return True

    @rule(
        back=st.integers(0, 3),
        count=st.integers(1, 4),
        size=st.sampled_from((10, 700, 9000)),
        rise=st.integers(0, 1),
        crash=CRASH,
    )
    def append(self, back: int, count: int, size: int, rise: int, crash: int) -> None:
        """Write entries, perhaps over a tail that is not committed."""
        start = max(self.committed, len(self.log) - back) + 1
        self.term += rise
        new = [
            entry(at, self.term, b"%d " % at * (size // 4)) for at in range(start, start + count)
        ]
        hard = HardState(self.term, 1, self.committed)
        before, self.possible = self.hard, [*self.log[: start - 1], *new]
        self.hard = before | {hard}

        def act() -> None:
            try:
                write(self.directory.log, new, hard)
            except JournalFull:
                sync(self.directory.state)
                write(self.directory.log, new, hard)

        if self.guarded(crash, act):
            self.log, self.possible, self.hard = self.possible, None, {hard}

    @precondition(lambda self: self.applied < len(self.log))
    @rule(data=st.data(), values=st.dictionaries(KEYS, VALUES), crash=CRASH)
    def apply(self, data: Any, values: dict[bytes, bytes], crash: int) -> None:
        """Apply some entries."""
        index = data.draw(st.integers(self.applied + 1, len(self.log)))
        before = self.applied
        if not self.guarded(crash, lambda: self.commit(index, values)):
            assert self.applied in (before, index) or self.applied < before

    def commit(self, index: int, values: dict[bytes, bytes]) -> None:
        """Commit changes, and append them; an empty value stands for a deletion."""
        after = {**self.states[self.applied], **values}
        transaction = self.directory.state.begin()
        for key, value in values.items():
            if value:
                transaction.put(key, value)
            else:
                transaction.delete(key)
                after.pop(key, None)
        appended = b"c%08d" % index
        transaction.append(appended, b"".join(values.values()))
        after[appended] = b"".join(values.values())
        self.states[index] = after
        self.applied = index
        self.committed = max(self.committed, index)
        transaction.commit(index, self.log[index - 1].term)

    @rule(crash=CRASH, values=st.none() | st.dictionaries(KEYS, VALUES))
    def sync(self, crash: int, values: dict[bytes, bytes] | None) -> None:
        """Flush the database, perhaps while another entry is applied and written."""
        applied = self.applied

        def flush_later(db: Any) -> None:
            if values is not None and self.applied < len(self.log):
                self.commit(self.applied + 1, values)
                self.directory.state.write_all()
            flush(db)

        def act() -> None:
            with patch.object(state_writer, "flush", flush_later):
                sync(self.directory.state)
            self.synced = applied

        self.guarded(crash, act)

    @precondition(lambda self: self.applied)
    @rule(back=st.integers(0, 3), crash=CRASH)
    def delete(self, back: int, crash: int) -> None:
        """Delete the oldest appended keys."""
        # Not self.deleted: after a crash, it can include keys that will be appended again.
        end = b"c%08d" % max(0, self.applied - back)
        self.deleted = max(self.deleted, end)

        def act() -> None:
            job = self.directory.state.delete_range(b"c", end)
            job.write()
            job.done()

        self.guarded(crash, act)

    @rule(crash=CRASH)
    def merge(self, crash: int) -> None:
        """Release the space of deleted keys."""
        self.guarded(crash, lambda: merge(self.directory.state))

    @precondition(lambda self: self.applied)
    @rule(data=st.data(), crash=CRASH)
    def compact(self, data: Any, crash: int) -> None:
        """Flush the database, with less of the log than it had."""
        stored = data.draw(st.integers(0, self.applied))
        boundary = data.draw(st.integers(0, stored))
        self.compacted = max(self.compacted, stored)

        def act() -> None:
            sync(self.directory.state, boundary, stored)
            self.synced = self.applied

        self.guarded(crash, act)

    @precondition(lambda self: self.directory.log.first_index() <= self.applied == self.committed)
    @rule(size=st.sampled_from((1, 40, BIG)), crash=CRASH)
    def install(self, size: int, crash: int) -> None:
        """Replace the state by a snapshot of itself, and the log by what follows it."""
        state = self.directory.state
        self.possible, self.compacted = self.log[: self.applied], self.applied

        def act() -> None:
            reader, writer = state.snapshot_reader(), state.snapshot_writer()
            position: bytes | None = b""
            while position is not None:
                chunk, position = reader.read(position, size)
                writer.write(chunk)
            writer.finish(reader.summary(), reader.meta)
            reader.close()
            job = self.directory.install(writer)
            job.write()
            job.done()
            self.synced = self.applied

        if self.guarded(crash, act):
            self.log, self.possible = self.log[: self.applied], None

    @rule()
    def cut_power(self) -> None:
        self.files.lose_power()
        self.open()

    @rule()
    def kill(self) -> None:
        self.open()

    @rule()
    def restart(self) -> None:
        """Stop in order: nothing is to be applied again."""
        self.synced = self.applied
        self.directory.close()
        self.open()

    @rule(crash=CRASH)
    def write(self, crash: int) -> None:
        """Write what is pending to LevelDB."""
        self.guarded(crash, self.directory.state.write_all)

    @rule()
    def compare(self) -> None:
        """Read the whole state, which writes what is pending."""
        self.check_state()

    @invariant()
    def alike(self) -> None:
        log = self.directory.log
        assert log.last_index() == len(self.log)
        assert log.first_index() <= self.compacted + 1

    def teardown(self) -> None:
        self.stack.close()


def evolved(hard: HardState) -> tuple[int, int]:
    """Return what a node must remember; the commit index may be what the state proves."""
    return hard.term, hard.vote


class StoreTests(SynchronousTestCase):
    @slow
    @property_test
    def test_power_cuts(self) -> None:
        """See :class:`PowerMachine`."""
        run_state_machine_as_test(  # type: ignore[no-untyped-call]
            PowerMachine,
            settings=settings(max_examples=examples(80), stateful_step_count=30, deadline=None),
        )

    @slow
    def test_planted_bugs(self) -> None:
        """Without any one of the protections from power cuts, a directory is lost or refused."""
        for bug in BUGS:
            with (
                planted(bug),
                self.assertRaises((AssertionError, DirectoryError, StoreDamaged), msg=bug),
            ):
                run_state_machine_as_test(  # type: ignore[no-untyped-call]
                    PowerMachine,
                    settings=settings(
                        max_examples=1000,
                        stateful_step_count=30,
                        deadline=None,
                        phases=[Phase.generate],
                        derandomize=True,
                    ),
                )
