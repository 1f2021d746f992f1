"""Detects worker crashes, and puts crash-looping workers on probation.

A worker on *probation* receives no partitions until it has stayed up for a while.  Otherwise it
would take partitions from healthy workers at every restart.  Crashes are counted per *program*,
which is a worker's identity across restarts: its name, or else its host and command line.

A crashed worker's key disappears with its lease, so the keeper detects crashes by comparing the
current workers with a list that it stores in ``keeper/crashes``.  It updates that key in the same
transaction that moves the partitions, so each crash is counted exactly once, even across a leader
change.  :mod:`uring.core.partitions.crash_isolation` decides whether a partition caused the crash.

A probation lasts until the worker has run for longer than it did before its last crash.  It is
skipped if no other worker can take the partitions.
"""

from collections import defaultdict
from itertools import islice

from attrs import define, field
from msgspec import Struct
from msgspec.json import Decoder
from msgspec.structs import replace

from uring.core.keyspace.commands import Compare, Put
from uring.core.partitions.crash_isolation import Suspect, Suspects
from uring.core.partitions.model import (
    Partitions,
    Ranges,
    WorkerRecord,
    elapsed,
    numbers_in,
    stored,
)
from uring.core.recipes.partitions import ranges

YOUNG_SECONDS = 30.0
"""A crash counts toward probation only if the worker had been running for less than this time."""
PROBATION_CRASHES = 2
PROBATION_SECONDS = 10.0
"""The minimum time that a crash-looping worker must stay up before it receives partitions."""
PROBATION_SECONDS_MAX = 45.0
STABLE_SECONDS = 60.0
"""A program's crash count is reset once a new process has stayed up for this long."""
FORGOTTEN_SECONDS = 900.0
"""A program's crash count is also reset this long after its last crash."""
PROGRAMS_MAX = 1000


class RunningWorker(Struct, frozen=True, array_like=True):
    """Saved details of a running worker, which are needed after its key has disappeared."""

    program: str
    """The worker's identity across restarts (see :func:`program_of`); empty if it has none."""
    joined_at: float
    is_leaving: bool = False


class Crashed(Struct, frozen=True, array_like=True):
    """The recent crashes of one program (a worker's identity across restarts)."""

    count: int
    at: float
    uptime: float
    """How many seconds the most recently crashed process had been running."""

    @property
    def probation_seconds(self) -> float:
        return min(max(1.5 * self.uptime + 5, PROBATION_SECONDS), PROBATION_SECONDS_MAX)


class _Note(Struct, frozen=True, omit_defaults=True):
    """The value of the key ``keeper/crashes``.  All times are wall-clock times."""

    members: dict[int, RunningWorker] = {}
    programs: dict[str, Crashed] = {}
    count: int = 0
    """The partition count that the ranges in ``suspects`` refer to."""
    suspects: list[tuple[Suspect, Ranges]] = []
    crashed_at: float = 0.0
    tolerance: int = 0
    false_alarm_at: float = 0.0


_NOTE = Decoder(_Note)


def program_of(worker: WorkerRecord) -> str:
    if worker.name:
        return f"name {worker.name}"
    return f"host {worker.host} {worker.command}" if worker.host else ""


@define(eq=False)
class Crashes:
    """A mutable working copy of ``keeper/crashes``, evaluated at the wall-clock time ``now``."""

    _found: Partitions
    _now: float
    members: dict[int, RunningWorker] = field(init=False)
    programs: dict[str, Crashed] = field(init=False)
    suspects: Suspects = field(init=False)
    new: dict[int, str] = field(factory=dict, init=False)
    """The names, by ID, of the workers whose crashes :meth:`review` has just detected."""
    _stored: _Note = field(init=False)

    def __attrs_post_init__(self) -> None:
        note = self._stored = self._found.note("crashes", _NOTE) or _Note()
        self.members = dict(note.members)
        self.programs = dict(note.programs)
        parts = {
            part: suspect
            for suspect, stored in note.suspects
            for part in numbers_in(stored, note.count, self._found.count)
        }
        self.suspects = Suspects(
            self._now, parts, note.crashed_at, note.tolerance, note.false_alarm_at
        )

    def unchanged(self) -> Compare:
        """Return a comparison that fails if ``keeper/crashes`` has changed since it was read."""
        key = stored(self._found.keys.notes + "crashes")
        return Compare(key, "mod", "=", self._found.note_revision("crashes"))

    def puts(self) -> list[Put]:
        """Return the operations that write ``keeper/crashes`` back, or none if it is unchanged."""
        suspects = self.suspects
        groups = defaultdict(list)
        for part, suspect in sorted(suspects.parts.items()):
            groups[suspect].append(part)
        note = _Note(
            self.members,
            dict(islice(self.programs.items(), max(0, len(self.programs) - PROGRAMS_MAX), None)),
            self._found.count if groups else 0,
            [(it, [(a, b) for a, b in ranges(parts)]) for it, parts in groups.items()],
            suspects.crashed_at,
            suspects.tolerance,
            suspects.false_alarm_at,
        )
        return [] if note == self._stored else [self._found.put_note("crashes", note)]

    # -- crashes ---------------------------------------------------------------------------------

    def review(self) -> None:
        """Record which workers have joined, left or crashed, and apply any expired timeouts."""
        found = self._found
        now = self._now
        suspects = self.suspects
        ended = {id_: each for id_, each in self.members.items() if id_ not in found.workers}
        lost: defaultdict[int, dict[int, float]] = defaultdict(dict)
        served: dict[int, float] = {}
        for each in found.owned if ended or suspects.parts else ():
            if each.worker in ended and not each.ownership.released:
                lost[each.worker] |= dict.fromkeys(found.parts(each), each.ownership.age(now))
            elif found.is_served(each):
                served |= dict.fromkeys(found.parts(each), each.ownership.age(now))
        for worker, member in ended.items():
            del self.members[worker]
            if not (member.is_leaving or worker in found.stopped or found.has_rejoined(worker)):
                self._ended(worker, member, lost[worker])
        suspects.advance(served)
        for worker, about in found.workers.items():
            member = self.members.get(worker) or RunningWorker(program_of(about), round(now, 3))
            is_leaving = worker in found.stopped or about.is_leaving
            self.members[worker] = replace(member, is_leaving=is_leaving)
        self._forget()

    def _ended(self, worker: int, member: RunningWorker, ages: dict[int, float]) -> None:
        """Handle a worker that disappeared without announcing that it was leaving."""
        before = self.programs.get(member.program)
        count = 0 if before is None else before.count
        if not ages and count < PROBATION_CRASHES:
            # Don't count this as a crash, because the worker owned no partitions and is not
            # crash-looping.  It may have shut down cleanly, too fast for the keeper to notice.
            return
        is_named = member.program.startswith("name ")
        self.new[worker] = member.program.removeprefix("name ") if is_named else str(worker)
        uptime = elapsed(member.joined_at, self._now)
        is_explained = any(map(self.suspects.is_on_trial, ages))
        counts = bool(member.program) and uptime < YOUNG_SECONDS and not is_explained
        if counts:
            self.programs.pop(member.program, None)  # reinsert, to keep the oldest crashes first
            self.programs[member.program] = Crashed(count + 1, self._now, round(uptime, 1))
        # Whether other programs are still running.  If they are, and this one keeps crashing, its
        # own code or host is a more likely cause than its partitions.
        others = any(each.program != member.program for each in self.members.values())
        # Blame the partitions that the worker owned.  If it owned none and was the last worker, no
        # partition can be the cause.  Call blame() then too, because it resets the counts of failed
        # solo trials.
        if ages or not self.members:
            uptimes = (elapsed(each.joined_at, self._now) for each in self.members.values())
            has_other_cause = counts and is_named and count > 0 and others
            self.suspects.blame(ages, has_other_cause, max(uptimes, default=0.0))
        # The worker owned no partitions, and others are still running.  Calling blame() would
        # restart the crash-free period that a suspect partition's solo trial waits for, so one
        # crash-looping worker could delay that trial forever.
        else:
            self.suspects.tolerate()
        if self.suspects.new_aside:
            self.programs.clear()  # a partition caused the crashes, so don't blame the workers

    def _forget(self) -> None:
        for member in self.members.values():
            crashed = self.programs.get(member.program)
            if crashed is not None and self._is_successor(member, crashed):
                left = STABLE_SECONDS - elapsed(max(member.joined_at, crashed.at), self._now)
                if left > 0:
                    self.suspects.waits.append(left)
                else:
                    del self.programs[member.program]
        for program, crashed in list(self.programs.items()):
            if elapsed(crashed.at, self._now) >= FORGOTTEN_SECONDS:
                del self.programs[program]

    @staticmethod
    def _is_successor(member: RunningWorker, crashed: Crashed) -> bool:
        """Return whether ``member`` may be a restart of the process that crashed.

        Compare with the time at which the crashed process joined, not with ``crashed.at``.  A crash
        is detected only when the lease expires, and the restart may have joined before that.
        """
        return member.joined_at > crashed.at - crashed.uptime

    # -- probation -------------------------------------------------------------------------------

    def count_of(self, worker: WorkerRecord) -> int:
        """Return the number of recent crashes of a worker's program."""
        crashed = self.programs.get(program_of(worker))
        return 0 if crashed is None else crashed.count

    def probation(self) -> dict[int, float]:
        """Return the workers that get no partitions yet because they crashed repeatedly.

        Each worker ID maps to the remaining seconds of its probation.  The result is empty if no
        other worker is available to do the work.
        """
        found = self._found
        waiting = {}
        for worker, member in self.members.items() if self.programs else ():
            crashed = self.programs.get(member.program)
            if crashed and crashed.count >= PROBATION_CRASHES and worker in found.workers:
                left = crashed.probation_seconds - elapsed(member.joined_at, self._now)
                if left > 0 and found.worker_name(worker) not in found.stopped.values():
                    waiting[worker] = left
        if waiting:
            told = {
                each.ownership.next
                for each in found.owned
                if found.worker_name(each.worker) not in (None, each.ownership.next)
            }
            owners = {each.worker for each in found.owned}
            owners |= {id_ for id_ in waiting if found.worker_name(id_) in told}
            waiting = {worker: left for worker, left in waiting.items() if worker not in owners}
        return waiting if set(found.candidates().values()) - waiting.keys() else {}
