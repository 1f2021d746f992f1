"""Periodic backups: a node that is started with --backup-dir backs up its own state.

The members stagger their backups over each wall-clock interval in the order of their IDs, so that
no two start at the same time.  A node that was down at its scheduled time catches up after it
starts.  Failures are logged, shown in the node's status, and retried.  They never stop the node.
"""

import math
from collections.abc import Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

from attrs import define, field
from twisted.internet import defer
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import LoopingCall
from twisted.python.failure import Failure

from uring.core.engine.metrics import BackupRoom, BackupStatus, OtherCluster, OtherCopy
from uring.errors import UringError
from uring.raft_node.backup.backup_disk import check_disk
from uring.raft_node.backup.backup_file import Manifest
from uring.raft_node.backup.directory import Archive, ArchiveError, is_lack_of_room
from uring.raft_node.backup.names import Kept
from uring.raft_node.backup.replacement import has_replaced
from uring.raft_node.backup.room import measure_room
from uring.raft_node.backup.streaming import PATIENCE_SECONDS, Backup
from uring.raft_node.context import Context
from uring.raft_node.interfaces import Thread
from uring.raft_node.members import succession
from uring.raft_node.monitoring.snapshot_progress import snapshot_bytes
from uring.utils.backoff import backoff_delay

CHECK_SECONDS = 1.0
RETRY_SECONDS = 300.0
"""The longest delay before retrying a failed backup, in seconds.

The delay is also never longer than the backup interval.
"""
FIRST_SECONDS = 30.0
"""The longest random delay between a node's start and an overdue backup, in seconds."""
GRACE_SECONDS = 60.0
"""The last backup is reported as too old after two backup intervals plus this many seconds."""
RESCAN_SECONDS = 10.0
"""How often to rescan the directory while it has a problem that an operator can fix, in seconds."""
VERIFY_BYTES_PER_SECOND = 1 << 20
"""The slowest expected disk speed, used to compute the timeout for verifying a backup."""
OTHER_CLUSTERS_MAX = 8
"""The maximum number of other clusters that the backup status lists.

The status must stay small, because it is sent with every health report.
"""
_HANGS = "the disk of --backup-dir is not responding"


@define(eq=False)
class PeriodicBackups:
    context: Context
    begin_backup: Callable[[], Backup]
    """Starts reading a backup; see :class:`uring.core.engine.interface.Engine`."""
    archive: Callable[[str], Archive]
    """Returns the archive for a cluster ID."""
    thread: Thread
    """A dedicated thread for the backup directory, whose disk may be slow."""
    interval: float
    """Seconds between two backups."""
    wait_for_disk: Callable[[], object] = lambda: None
    """Blocks while the backup directory hangs.  It is called in ``thread``."""
    last: Kept | None = field(default=None, init=False)
    _seconds: float = field(default=0.0, init=False)
    _failure: str | None = field(default=None, init=False)
    """The error message of the last attempt, or None if it succeeded."""
    _others: tuple[OtherCluster, ...] = field(default=(), init=False)
    _copy: OtherCopy | None = field(default=None, init=False)
    _note_problem: str | None = field(default=None, init=False)
    _disk_problem: str | None = field(default=None, init=False)
    _directory: str | None = field(default=None, init=False)
    _room: BackupRoom | None = field(default=None, init=False)
    _timer: LoopingCall = field(init=False)
    _attempt: Deferred[None] | None = field(default=None, init=False)
    _jobs: int = field(default=0, init=False)
    """The number of unfinished jobs in ``thread``, including those that have timed out."""
    _since: float = field(default=0.0, init=False)
    """The time since which the node has been running and part of a cluster."""
    _not_before: float = field(default=0.0, init=False)
    _retries: int = field(default=0, init=False)
    _rescan_at: float = field(default=math.inf, init=False)
    _is_stopped: bool = field(default=False, init=False)

    def start(self) -> None:
        self._since = self.context.clock.seconds()
        wait = self.context.chance() * min(FIRST_SECONDS, self.interval / 4)
        self._not_before = self._since + wait
        self._publish()
        self._timer = LoopingCall(self._check)
        self._timer.clock = self.context.clock
        self._timer.start(CHECK_SECONDS, now=False)

    def stop(self) -> None:
        self._is_stopped = True
        if self._timer.running:
            self._timer.stop()
        self._abort()

    def _publish(self) -> None:
        last = self.last
        self.context.measures.backup = BackupStatus(
            interval_seconds=self.interval,
            last=None if last is None else last.name,
            last_taken=None if last is None else last.taken,
            last_bytes=None if last is None else last.bytes,
            last_seconds=self._seconds,
            problem=self._failure or self._disk_problem or self._overdue(),
            other_clusters=self._others,
            other_copy=self._copy,
            note_problem=self._note_problem,
            directory=self._directory,
            room=self._room,
        )

    def _overdue(self) -> str | None:
        """Return a warning if the last backup is too old, and otherwise None."""
        running = self.context.clock.seconds() - self._since
        age = running if self.last is None else self._wall() - self.last.taken
        if running > GRACE_SECONDS and age > 2 * self.interval + GRACE_SECONDS:
            return f"no backup was completed for {age:.0f} s; the interval is {self.interval:.0f} s"
        return None

    def _is_due(self) -> bool:
        # If the last backup is dated in the future, the clock was set back, so back up again.
        if self.last is None or self.last.taken > self._wall():
            return True
        return self.scheduled() > self.last.taken

    def scheduled(self) -> float:
        """Return the last time at which this node was due to back up, as a Unix timestamp.

        The result is rounded down to whole seconds, to match the precision of the backups'
        timestamps.
        """
        members = sorted({*self.context.members, self.context.id})
        share = members.index(self.context.id) / len(members)
        turn = math.floor(self._wall() / self.interval - share)
        return math.floor((turn + share) * self.interval)

    def _wall(self) -> float:
        return self.context.facts().get("wall_time", 0.0)

    def _check(self) -> None:
        cluster = self.context.directory.identity.cluster_id
        now = self.context.clock.seconds()
        # The node is still joining a cluster, so there is nothing to back up.
        if not cluster or not self.context.directory.state.applied_index:
            self._since = now
            return
        self._publish()
        is_waiting = self._attempt is not None or now < self._not_before
        if not is_waiting and (self._is_due() or now >= self._rescan_at):
            self._attempt = Deferred.fromCoroutine(self._run(self.archive(cluster.hex())))
            self._attempt.addBoth(self._ended)

    def _ended(self, result: Failure | None) -> None:
        self._attempt = None
        if self._is_stopped:
            return
        if result is None:
            self._failure = None
            self._retries = 0
        else:
            hangs = isinstance(result.value, CancelledError | defer.TimeoutError)
            self._failure = _HANGS if hangs else result.getErrorMessage() or repr(result.value)
            self.context.measures.backup_failures += 1
            # Retry a UringError with exponential backoff, because its cause, such as an election,
            # is temporary.  Any other error is a disk problem, so retry only after the maximum
            # delay.
            first = CHECK_SECONDS if isinstance(result.value, UringError) else RETRY_SECONDS
            self._retries += 1
            delay = backoff_delay(self._retries, first, min(self.interval, RETRY_SECONDS))
            self._not_before = self.context.clock.seconds() + delay
            self.context.log.error("periodic backup failed: {reason}", reason=self._failure)
        self._publish()

    async def _run(self, archive: Archive) -> None:
        # An earlier disk job has timed out and still blocks the thread.  Fail immediately, because
        # a new job would only queue behind it.
        if self._jobs:
            raise ArchiveError(_HANGS)

        def scan() -> tuple[list[Kept], list[Kept], dict[str, tuple[str, Manifest]]]:
            self.wait_for_disk()
            return *archive.by_writer(), archive.other_clusters()

        kept, of_copies, others = await self._in_thread(scan)
        if self._copy and not kept:  # The operator has set all backups aside, as the doctor says.
            self.last = None
        self._directory = _printable(archive.path)
        self._report_note(archive)
        self._report_copy(archive, of_copies)
        self._note_others(others)
        await self._check_disk(archive, kept[-1] if kept else None)
        if self.last is None:
            # Ignore backups that are dated in the future, since the clock must have been wrong.
            self.last = max((each for each in kept if each.taken <= self._wall()), default=None)
        if self._is_due():
            await self._back_up_making_room(archive)
            self._report_note(archive)
            await self._check_disk(archive, self.last)

    async def _check_disk(self, archive: Archive, latest: Kept | None) -> None:
        data_dir = self.context.directory.path
        check = partial(check_disk, data_dir, archive.path, latest.name if latest else None)
        estimate = snapshot_bytes(self.context.directory.state.database)
        measure = partial(measure_room, archive, set(self.context.members), estimate)
        problem, self._room = await self._in_thread(lambda: (check(), measure()))
        problem = problem and _printable(problem)
        if problem != self._disk_problem:
            self.last = None  # it is on the other disk
            if problem:
                self.context.log.error("{problem}", problem=problem)
        self._disk_problem = problem
        has_strangers = self._copy or not all(each.replaced for each in self._others)
        lacks_room = self._room and self._room.fits <= self._room.newest
        is_expected = not (has_strangers or problem or lacks_room)
        self._rescan_at = math.inf if is_expected else self.context.clock.seconds() + RESCAN_SECONDS

    def _report_note(self, archive: Archive) -> None:
        problem = archive.note.problem if archive.note else None
        if problem and problem != self._note_problem:
            self.context.log.warn("{problem}; backups continue", problem=problem)
        self._note_problem = problem

    def _report_copy(self, archive: Archive, backups: list[Kept]) -> None:
        if not backups:
            self._copy = None
            return
        last = max(backups, key=lambda each: each.taken).name
        if self._copy is None:
            self.context.log.error(
                "a clone or a snapshot of this node has written {name} to --backup-dir, so a "
                'restore could load the wrong data; "uring doctor" says what to do',
                name=last,
            )
        self._copy = OtherCopy(len(backups), last, _printable(archive.path), archive.prefix)

    def _note_others(self, newest: dict[str, tuple[str, Manifest]]) -> None:
        """Record which other clusters have backups in the directory, and log newly found ones."""
        context = self.context
        # The check below reads the state, which is unavailable while a snapshot is being installed.
        if context.installing:
            return
        own = context.directory.identity.cluster_id.hex()
        revision = context.state_machine.revision(context.directory.state)
        record = succession.load(context.directory.state)
        found = [
            OtherCluster(cluster, name, has_replaced(own, revision, record, manifest))
            for cluster, (name, manifest) in newest.items()
        ]
        known = {each.cluster for each in self._others}
        self._others = tuple(sorted(found, key=lambda each: each.replaced)[:OTHER_CLUSTERS_MAX])
        for other in self._others:
            if other.cluster not in known:
                (context.log.info if other.replaced else context.log.warn)(
                    "--backup-dir has backups of another cluster, {cluster}, which this one {verb} "
                    "replaced by a restore or a recovery; the newest is {name}",
                    cluster=other.cluster,
                    verb="has" if other.replaced else "has not",
                    name=other.last,
                )

    async def _back_up_making_room(self, archive: Archive) -> None:
        while True:
            try:
                return await self._back_up(archive)
            except (ArchiveError, OSError) as error:
                if not is_lack_of_room(error):
                    raise
                if (name := await self._in_thread(archive.delete_oldest_spare)) is None:
                    raise
                self.context.log.warn(
                    "--backup-dir is full, so the oldest backup {name} was deleted", name=name
                )

    async def _back_up(self, archive: Archive) -> None:
        began = self.context.clock.seconds()
        draft = await self._in_thread(archive.begin)
        try:
            source = self.begin_backup()
            size = 0
            source.on_abort = self._abort
            with closing(source):
                while piece := await self._next_piece(source):
                    await self._in_thread(partial(archive.write, draft, piece))
                    size += len(piece)
            timeout = PATIENCE_SECONDS + size / VERIFY_BYTES_PER_SECOND
            last, removed = await self._in_thread(partial(archive.finish, draft), timeout)
        except Exception:
            self.thread.submit(draft.discard, lambda result: None)
            raise
        self.last = last
        self.context.measures.backups += 1
        self._seconds = self.context.clock.seconds() - began
        self.context.log.info(
            "backup {name} is complete: {size} bytes in {seconds:.1f} s; {removed} removed",
            name=last.name,
            size=last.bytes,
            seconds=self._seconds,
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

    def _in_thread[T](
        self, work: Callable[[], T], timeout: float = PATIENCE_SECONDS
    ) -> Deferred[T]:
        done: Deferred[T] = Deferred()

        def finished(result: Any) -> None:
            self._jobs -= 1
            done.callback(result)

        self._jobs += 1
        self.thread.submit(work, finished)
        return done.addTimeout(timeout, self.context.clock)


def _printable(path: Path | str) -> str:
    """JSON cannot hold a name that is not UTF-8."""
    return str(path).encode("utf-8", "replace").decode()
