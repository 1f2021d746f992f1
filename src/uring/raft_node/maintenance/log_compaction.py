"""Decides when to write the state to the database, flush the database, and compact the log.

A flush makes the state durable.  After a flush, the log needs only the entries that followers may
still request, and the journal (the write-ahead file) can be overwritten.  A "step" is the unit in
which the state machine counts its work.
"""

import sys
from collections.abc import Callable

from attrs import define, field
from twisted.internet.interfaces import IDelayedCall

from uring.core.keyspace.history import compacted_keys
from uring.raft_node.context import Context
from uring.raft_node.maintenance.backpressure import Backpressure
from uring.raft_node.raft.progress import ProgressState
from uring.raft_node.snapshot_transfer import SnapshotTransfers
from uring.raft_node.store.log import STORED_BYTES
from uring.raft_node.store.records import DATA, DATA_END

HELD_DIVISOR = 10
"""The leader holds a log of up to a tenth of the store's size for a lagging follower.  A longer log
would take longer to apply than a snapshot takes to install."""
HELD_BYTES = 1 << 30
"""A follower that is receiving a snapshot is allowed at least this many bytes of log."""
REPLAY_STEPS = 300_000
"""The database is flushed after the state machine has done this many steps of work.

A killed node must redo all unflushed work when it restarts.  This limit keeps that to a few
seconds.
"""
PAUSE_SECONDS, PAUSE_STEPS = 1.0, 100
"""The node is idle if its state machine does fewer than PAUSE_STEPS steps in PAUSE_SECONDS."""
RESTED_STEPS = 40_000
"""An idle node flushes the database if at least this many steps of work are unflushed.

Replaying this much work after a restart takes about a second.  Flushing less is not worthwhile,
because every flush makes LevelDB compact its tables.
"""
MERGE_CHECKS = 30
"""How many times the node checks for obsolete database files after a flush, to free their space.

LevelDB's background compactions make files obsolete.  The checks are PAUSE_SECONDS apart.
"""
CLIENTS_FIRST_SECONDS = 0.05
"""How long to wait before writing an expensive log entry's changes to the database, in seconds.

Clients have been waiting while the entry was applied.  The delay lets the reactor respond to them
before the writer thread starts to compete for the GIL.
"""
THROTTLE_SECONDS = 8.0
"""Log writes are throttled so that the journal's last quarter lasts at least this many seconds.

This gives a flush time to free the journal before it is full, which would stop all writes.  A flush
can block for seconds while LevelDB compacts its tables.
"""


@define(eq=False)
class Compaction:
    context: Context
    transfers: SnapshotTransfers
    _is_writing: bool = field(default=False, init=False)
    _delayed_write: IDelayedCall | None = field(default=None, init=False)
    is_flushing: bool = field(default=False, init=False)
    _flushed_steps: int = field(default=0, init=False)
    """The state machine's step count when the last flush started."""
    _checked: tuple[float, int] = field(default=(0.0, 0), init=False)
    """The time and the state machine's step count at the last check for idleness."""
    _merge_checks: int = field(default=0, init=False)
    _waiting: list[Callable[[], None]] = field(factory=list, init=False)
    """Callbacks to run when the next flush has finished."""
    _throttled: tuple[int, float] | None = field(default=None, init=False)
    """The (journal bytes used, time) at which throttling started, or None if not throttled."""
    _backpressure: Backpressure = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._backpressure = Backpressure(self.context)

    def start_if_needed(self, is_heavy: bool = False) -> None:
        """Write pending changes if many are in memory, and flush the database if a limit is hit.

        If ``is_heavy`` is True, an expensive entry has just kept clients waiting, so the write is
        briefly delayed to serve them first.
        """
        context = self.context
        log = context.directory.log
        state = context.directory.state
        self._write_if_needed(is_heavy)
        if self._backpressure.would_stop:  # Wait until the journal is nearly full.
            return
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
        """Flush the database when the node becomes idle, so that a later restart is fast."""
        if not self.context.installing:
            self._backpressure.tick()
        checked_at, before = self._checked
        if now - checked_at >= PAUSE_SECONDS:
            steps = self.context.state_machine.work.steps
            self._checked = now, steps
            if steps - before < PAUSE_STEPS and before - self._flushed_steps >= RESTED_STEPS:
                self.flush()
            if self._merge_checks and not (self.is_flushing or self.context.installing):
                self._merge_checks -= 1
                self._free_files()

    def _free_files(self) -> None:
        context = self.context
        failed = "the files of the database could not be listed"
        job = context.directory.state.free_files()
        context.runner.run_in_thread(context.background, job, failed, job.done)

    def _write_if_needed(self, is_heavy: bool = False) -> None:
        """Write the pending changes to the database, if enough have accumulated.

        This has a thread of its own, because a flush can occupy the background thread for seconds,
        and clients can queue any amount of work for the reader thread.
        """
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
            # Resume applying committed entries, which pauses while the store is behind.
            context.schedule_turn()

        def begin() -> None:
            if context.runner.is_running:
                failed = "the state could not be written"
                context.runner.run_in_thread(context.writer, job, failed, done)

        if is_heavy:
            self._delayed_write = context.clock.callLater(CLIENTS_FIRST_SECONDS, begin)
        else:
            begin()

    def stop(self) -> None:
        if self._delayed_write is not None and self._delayed_write.active():
            self._delayed_write.cancel()

    def flush_if_nearly_full(self) -> None:
        """If the journal is over 3/4 full, throttle log writes and flush the database.

        This is called before each log write.
        """
        journal = self.context.directory.log.journal
        if journal.used <= 3 * (journal.file.size // 4):
            self._throttled = None
            return
        if self._throttled is None:
            self._throttled = journal.used, self.context.clock.seconds()
            self.context.measures.journal_waits += 1
        self.flush()

    def is_throttled(self) -> bool:
        """Return whether the next log write must wait.  The Raft loop polls this on every run."""
        if self._backpressure.is_throttled():
            return True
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
        if self.is_flushing or context.installing:
            return
        self.is_flushing = True
        self._flushed_steps = context.state_machine.work.steps
        waiting, self._waiting = self._waiting, []
        job = context.directory.state.sync(*self._boundaries())

        def done() -> None:
            job.done()
            self.is_flushing = False
            self._merge_checks = MERGE_CHECKS
            if self._waiting:
                # Another flush was requested while this one ran.  Start it before any other long
                # job, because log writes may be waiting for it.
                self.flush()
            self._delete_old_changes()
            for callback in waiting:
                callback()
            if self._throttled is not None:
                self._throttled = None
                context.schedule_turn()

        context.runner.run_in_thread(
            context.background, job, "the database could not be flushed", done
        )

    def _delete_old_changes(self) -> None:
        """Delete the compacted changes from the database, including any left behind by a crash."""
        context = self.context
        state = self.context.directory.state
        if not context.installing:
            job = state.delete_range(*compacted_keys(state))
            context.runner.run_in_thread(
                context.background, job, "old changes could not be deleted", job.done
            )

    def _boundaries(self) -> tuple[int, int, int]:
        """Return the arguments ``boundary``, ``stored`` and ``held`` for ``LogStore.flush``.

        The log drops the entries up to ``boundary``, except those after ``held``.  Only entries
        after ``stored`` survive a restart.
        """
        context = self.context
        log = context.directory.log
        state = context.directory.state
        # The Raft core learns with a delay that entries have been applied, and may read them until
        # then.  So use the lower of the two applied indexes.
        applied = min(state.applied_index, context.raft.applied)
        boundary = max(0, applied - context.settings.trailing_entries)
        stored = min(applied, max(boundary, log.trailing(STORED_BYTES)))
        return boundary, stored, self._held_from()

    def _held_from(self) -> int:
        """Return the index after which the leader keeps the log for lagging followers."""
        context = self.context
        log = context.directory.log
        if context.is_below_reserve():
            return sys.maxsize
        allowance = log.database.size(DATA, DATA_END) // HELD_DIVISOR
        receiver = self.transfers.held_from(context.clock.seconds())
        needs = [(receiver, receiver, max(allowance, HELD_BYTES))]
        for follower in context.raft.status().progress.values():
            is_replicating = follower.state is ProgressState.REPLICATE
            position = follower.match if is_replicating else follower.next - 1
            # A new leader only guesses where a silent follower is.  It may be somewhat earlier.
            needs.append((position, follower.match if follower.match == position else 0, allowance))
        return min(
            (
                held
                for position, held, limit in needs
                if position >= log.first_index() - 1 and log.size_after(position) <= limit
            ),
            default=sys.maxsize,
        )
