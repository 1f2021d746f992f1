"""Writing the state to the database, flushing the database, and compacting the log.

A flush makes the state durable, so the log needs only the entries that followers may still request,
and the journal can be overwritten.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

from attrs import define, field
from twisted.internet.interfaces import IDelayedCall

from uring.core.keyspace.history import compacted_keys, floor, present
from uring.raft_node.context import Context
from uring.raft_node.snapshot_transfer import SnapshotTransfers
from uring.raft_node.store.disk_thread import Job
from uring.raft_node.store.log import STORED_BYTES
from uring.raft_node.store.records import ENTRY, ENTRY_END

HELD_BYTES = 1 << 30
"""The size of the log in the database above which a flush does not keep the entries that followers
need after the snapshots that they are receiving."""
REPLAY_STEPS = 300_000
"""The work of the state machine after which the database is flushed.  A node that is killed must
repeat it before it serves again, which takes some seconds."""
PAUSE_SECONDS, PAUSE_STEPS = 1.0, 100
"""A load has ended if the state machine does less than this work in this time."""
RESTED_STEPS = 40_000
"""The work from which the database is flushed at the end of a load.  Applying it again takes about
a second.  Less is not worth a flush, after which LevelDB merges tables."""
MERGE_CHECKS = 30
"""How often the files that LevelDB has merged are freed after a flush, once in PAUSE_SECONDS."""
CLIENTS_FIRST_SECONDS = 0.05
"""The changes of a heavy entry are written this much later.  The thread takes the interpreter from
the reactor, which should first answer the clients that have waited."""
THROTTLE_SECONDS = 8.0
"""Writes to the last quarter of the journal are delayed, so that it lasts at least this long.  A
flush can wait for seconds while LevelDB merges tables, and a full journal would stop all writes."""


@define(eq=False)
class Compaction:
    context: Context
    transfers: SnapshotTransfers
    _is_writing: bool = field(default=False, init=False)
    _delayed_write: IDelayedCall | None = field(default=None, init=False)
    _is_busy: bool = field(default=False, init=False)
    _flushed_steps: int = field(default=0, init=False)
    """The work of the state machine when the last flush began."""
    _checked: tuple[float, int] = field(default=(0.0, 0), init=False)
    """The time and the work of the state machine when the load was last checked."""
    _merge_checks: int = field(default=0, init=False)
    _waiting: list[Callable[[], None]] = field(factory=list, init=False)
    """Callbacks for the end of the next flush."""
    _released: tuple[int, int] | None = field(default=None, init=False)
    """The floor of the history, and a measure of its size, when space was last released."""
    _is_merging: bool = field(default=False, init=False)
    _throttled: tuple[int, float] | None = field(default=None, init=False)
    """The used bytes of the journal and the time when it was first found nearly full."""

    def start_if_needed(self, is_heavy: bool = False) -> None:
        """Write the state if much is in memory, and flush the database if the journal is long.

        ``is_heavy`` tells that clients have just waited for a heavy entry.
        """
        context = self.context
        log = context.directory.log
        state = context.directory.state
        self._write_if_needed(is_heavy)
        entries = state.applied_index - state.synced_index
        if (
            entries >= context.settings.log_entries_max
            or context.state_machine.work.steps - self._flushed_steps >= REPLAY_STEPS
            or (entries > 0 and log.journal.used >= context.settings.log_bytes_max)
            or log.journal.is_half_full
            or state.database.values.wants_flush
        ):
            self.flush()

    def tick(self, now: float) -> None:
        """Flush the database at the end of a load, so that a later restart is short."""
        checked_at, before = self._checked
        if now - checked_at >= PAUSE_SECONDS:
            steps = self.context.state_machine.work.steps
            self._checked = now, steps
            if steps - before < PAUSE_STEPS and before - self._flushed_steps >= RESTED_STEPS:
                self.flush()
            if self._merge_checks and not (self._is_busy or self.context.installing):
                self._merge_checks -= 1
                self._free_files()

    def _free_files(self) -> None:
        context = self.context
        failed = "the files of the database could not be listed"
        job = context.directory.state.free_files()
        context.runner.run_in_thread(context.background, job, failed, job.done)

    def _write_if_needed(self, is_heavy: bool = False) -> None:
        """Write the pending changes, not in the background thread, where a flush takes seconds."""
        context = self.context
        state = self.context.directory.state
        if self._is_writing or context.installing or not (state.wants_write or state.is_behind):
            return
        self._is_writing = True
        job = state.write()

        def done() -> None:
            job.done()
            self._is_writing = False
            self._write_if_needed()
            context.schedule_turn()  # committed entries wait while the state is behind

        def begin() -> None:
            if context.runner.is_running:
                failed = "the state could not be written"
                context.runner.run_in_thread(context.reader, job, failed, done)

        if is_heavy:
            self._delayed_write = context.clock.callLater(CLIENTS_FIRST_SECONDS, begin)
        else:
            begin()

    def stop(self) -> None:
        if self._delayed_write is not None and self._delayed_write.active():
            self._delayed_write.cancel()

    def flush_if_nearly_full(self) -> None:
        """Before a write of the log: begin or end the throttling, and flush while it lasts."""
        journal = self.context.directory.log.journal
        if journal.used <= 3 * (journal.file.size // 4):
            self._throttled = None
            return
        if self._throttled is None:
            self._throttled = journal.used, self.context.clock.seconds()
            self.context.measures.journal_waits += 1
        self.flush()

    def is_throttled(self) -> bool:
        """Tell whether the next write of the log must wait.  Ask again at every turn."""
        if self._throttled is None:
            return False
        journal = self.context.directory.log.journal
        now = self.context.clock.seconds()
        before, since = self._throttled
        used_share = (journal.used - before) / (journal.file.size // 4)
        return bool(used_share > (now - since) / THROTTLE_SECONDS)

    def flush(self, then: Callable[[], None] | None = None) -> None:
        """Flush the database and compact the log, then call ``then``."""
        context = self.context
        if then is not None:
            self._waiting.append(then)
        if self._is_busy or context.installing:
            return
        self._is_busy = True
        self._flushed_steps = context.state_machine.work.steps
        waiting, self._waiting = self._waiting, []
        job = context.directory.state.sync(*self._boundaries())

        def done() -> None:
            job.done()
            self._is_busy = False
            self._merge_checks = MERGE_CHECKS
            if self._waiting:
                self.flush()  # before other long jobs, as the log may wait for it
            self._delete_old_changes()
            for callback in waiting:
                callback()
            if self._throttled is not None:
                self._throttled = None
                context.schedule_turn()

        context.runner.run_in_thread(
            context.background, job, "the database could not be flushed", done
        )

    def release_space(self, share: int) -> None:
        """Release the space of deleted keys and old changes at once, because space is short.

        This reads the whole state, and writes much of it again.  So it is repeated only when the
        history was compacted, or has grown by ``share`` bytes, which includes deleted keys.
        """
        state = self.context.directory.state
        changed = floor(state), present(state)[1] // share
        if not (self._is_busy or self._is_merging) and changed != self._released:
            self._released = changed
            self.flush(partial(self._merge, state.merge()))

    def _merge(self, jobs: Iterator[Job]) -> None:
        """Run one job after the other, so that a flush never has to wait for all of them."""
        context = self.context
        job = None if context.installing else next(jobs, None)
        self._is_merging = job is not None
        if job is not None:
            context.runner.run_in_thread(
                context.background,
                job,
                "the space of deleted keys could not be released",
                partial(self._merge, jobs),
            )

    def _delete_old_changes(self) -> None:
        """Delete all changes that were compacted, also those that were left by a crash."""
        context = self.context
        state = self.context.directory.state
        if not context.installing:
            job = state.delete_range(*compacted_keys(state))
            context.runner.run_in_thread(
                context.background, job, "old changes could not be deleted", job.done
            )

    def _boundaries(self) -> tuple[int, int]:
        """Return the arguments of :meth:`uring.raft_node.store.log.LogStore.flush`."""
        context = self.context
        log = context.directory.log
        state = context.directory.state
        # The state may be ahead of the Raft core, which still reads the entries in between.
        applied = min(state.applied_index, context.raft.applied)
        boundary = max(0, applied - context.settings.trailing_entries)
        stored = min(applied, max(boundary, log.trailing(STORED_BYTES)))
        if log.database.size(ENTRY, ENTRY_END) < HELD_BYTES:
            held = self.transfers.held_from(context.clock.seconds())
            boundary = min(boundary, held)
            stored = min(stored, held)
        return boundary, stored
