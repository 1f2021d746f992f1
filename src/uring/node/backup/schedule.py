"""Periodic backups: a node with a --backup-dir backs up its own state.

Each interval of the wall clock is divided among the members by their ids, so that two nodes do not
make a backup at the same time.  A node that was down at its time makes the backup after its start.
Failures are logged, shown in /status, and followed by another attempt; they never stop the node.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from functools import partial
from typing import Any

from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import LoopingCall
from twisted.python.failure import Failure

from uring.errors import UringError
from uring.node.backup.directory import Archive, Kept
from uring.node.backup.running import Backup
from uring.node.context import Context
from uring.node.interfaces import Thread

CHECK_SECONDS = 1.0
RETRY_SECONDS = 300.0
"""The time until the next attempt after a failure, unless the interval is shorter."""
FIRST_SECONDS = 30.0
"""Nodes that start late for their backup begin after a random part of this time."""


@define(eq=False)
class PeriodicBackups:
    context: Context
    begin_backup: Callable[[], Backup]
    """See uring.engine.interface.Engine."""
    archive: Callable[[str], Archive]
    """Returns the archive for a cluster id."""
    thread: Thread
    """A thread for the archive alone, whose disk may be slow."""
    interval: float
    """Seconds between two backups."""
    last: Kept | None = field(default=None, init=False)
    problem: str = field(default="", init=False)
    """Why the last attempt failed; empty if it was successful."""
    seconds: float = field(default=0.0, init=False)
    _timer: LoopingCall = field(init=False)
    _attempt: Deferred[None] | None = field(default=None, init=False)
    _not_before: float = field(default=0.0, init=False)
    _is_stopped: bool = field(default=False, init=False)

    def start(self) -> None:
        wait = self.context.chance() * min(FIRST_SECONDS, self.interval / 4)
        self._not_before = self.context.clock.seconds() + wait
        self._timer = LoopingCall(self._check)
        self._timer.clock = self.context.clock
        self._timer.start(CHECK_SECONDS, now=False)

    def stop(self) -> None:
        self._is_stopped = True
        if self._timer.running:
            self._timer.stop()
        if self._attempt is not None:
            self._attempt.cancel()

    def shown(self) -> dict[str, Any]:
        """Return what /status shows."""
        last = self.last
        return {
            "interval_seconds": self.interval,
            "last": None if last is None else last.name,
            "last_taken": None if last is None else last.taken,
            "last_bytes": None if last is None else last.bytes,
            "problem": self.problem or None,
        }

    def _is_due(self) -> bool:
        if self.last is None or self.last.taken > self._wall():  # the clock was set back
            return True
        return self.scheduled() > self.last.taken

    def scheduled(self) -> float:
        """Return the last scheduled time of this node, in whole seconds since 1970.

        It is rounded down, as the times of the backups are, so that both can be compared.
        """
        members = sorted({*self.context.members, self.context.id})
        share = members.index(self.context.id) / len(members)
        turn = math.floor(self._wall() / self.interval - share)
        return math.floor((turn + share) * self.interval)

    def _wall(self) -> float:
        return self.context.facts().get("wall_time", 0.0)

    def _check(self) -> None:
        cluster = self.context.directory.identity.cluster_id
        is_waiting = self._attempt is not None or self.context.clock.seconds() < self._not_before
        if is_waiting or not cluster or not self._is_due():
            return
        self._attempt = Deferred.fromCoroutine(self._back_up(self.archive(cluster.hex())))
        self._attempt.addBoth(self._ended)

    def _ended(self, result: Failure | None) -> None:
        self._attempt = None
        if self._is_stopped:
            return
        if result is None:
            self.problem = ""
            return
        self.problem = result.getErrorMessage()
        if isinstance(result.value, CancelledError):
            self.problem = "the disk of --backup-dir does not answer"
        self.context.measures.backup_failures += 1
        self._not_before = self.context.clock.seconds() + min(self.interval, RETRY_SECONDS)
        self.context.log.error("no backup was made: {reason}", reason=self.problem)

    async def _back_up(self, archive: Archive) -> None:
        if self.last is None:
            kept, now = await self._in_thread(archive.kept), self._wall()
            # Backups from the future do not count: the clock was wrong.
            self.last = max((each for each in kept if each.taken <= now), default=None)
            if not self._is_due():
                return
        began = self.context.clock.seconds()
        draft = await self._in_thread(archive.begin)
        try:
            source = self.begin_backup()
            source.on_abort = self._abort
            try:
                while piece := await self._next_piece(source):
                    await self._in_thread(partial(archive.write, draft, piece))
            finally:
                source.close()
            self.last, removed = await self._in_thread(partial(archive.finish, draft))
        except Exception:
            self.thread.submit(draft.discard, lambda result: None)
            raise
        self.context.measures.backups += 1
        self.seconds = self.context.clock.seconds() - began
        self.context.log.info(
            "backup {name} is complete: {size} bytes in {seconds:.1f} s; {removed} removed",
            name=self.last.name,
            size=self.last.bytes,
            seconds=self.seconds,
            removed=len(removed),
        )

    def _abort(self) -> None:
        if self._attempt is not None:
            self._attempt.cancel()

    async def _next_piece(self, source: Backup) -> bytes:
        piece: Deferred[bytes | UringError] = Deferred()
        source.next(piece.callback)
        found = await piece
        if isinstance(found, UringError):
            raise found
        return found

    def _in_thread(self, work: Callable[[], Any]) -> Deferred[Any]:
        done: Deferred[Any] = Deferred()
        self.thread.submit(work, done.callback)
        return done
