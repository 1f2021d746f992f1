"""Makes the reads and the writes of one subject, such as a key, take turns.

A subject's requests form *runs* of consecutive reads or consecutive writes.  The requests of a run
can be in flight together, and the next run starts when all of them have been answered.
"""

from collections.abc import Callable, Hashable, Iterable

from attrs import define, field


@define(eq=False)
class _Run:
    subject: Hashable
    is_read: bool
    waiting: list[Turn] | None = None
    """The run's requests while an earlier run is unfinished, and None afterwards."""
    unanswered: int = 0
    following: _Run | None = None


@define(eq=False)
class Turn:
    """One request's place in the queues of all its subjects."""

    start: Callable[[], object] | None = None
    """What to call when the request, having had to wait, can start."""
    blockers: int = 0
    """The number of subjects for which the request is still waiting."""
    runs: list[_Run] = field(factory=list)


@define(eq=False)
class Turns:
    _last: dict[Hashable, _Run] = field(factory=dict, init=False)
    """The last run of each subject that has unanswered requests."""
    _unsorted: dict[Turn, Iterable[Hashable]] = field(factory=dict, init=False)
    """The requests and their subjects while all are reads, or all are writes.  None of them can
    wait, and sorting them into runs would cost a fifth of a bulk load's speed."""
    _are_reads: bool = field(default=False, init=False)

    def __len__(self) -> int:
        return len(self._last) + len(self._unsorted)

    def would_block_read(self, subjects: Iterable[Hashable]) -> bool:
        if not self._are_reads:
            self._sort_all()
        if not self._last:
            return False
        runs = filter(None, map(self._last.get, subjects))
        return any(not run.is_read or run.waiting is not None for run in runs)

    def enter(self, subjects: Iterable[Hashable], is_read: bool) -> Turn:
        """Queue a request.  It can start immediately if the turn has no ``blockers``.

        ``subjects`` may be consumed later, or never.
        """
        turn = Turn()
        if is_read != self._are_reads:
            self._sort_all()
            self._are_reads = is_read
        if self._last:
            self._sort(turn, subjects, is_read)
        else:
            self._unsorted[turn] = subjects
        return turn

    def _sort_all(self) -> None:
        for turn, subjects in self._unsorted.items():
            self._sort(turn, subjects, self._are_reads)
        self._unsorted.clear()

    def _sort(self, turn: Turn, subjects: Iterable[Hashable], is_read: bool) -> None:
        last = self._last
        for subject in subjects:
            run = last.get(subject)
            if run is None:
                run = last[subject] = _Run(subject, is_read)
            elif run.is_read != is_read:
                run.following = last[subject] = _Run(subject, is_read, [])
                run = run.following
            if run.waiting is not None:
                run.waiting.append(turn)
                turn.blockers += 1
            run.unanswered += 1
            turn.runs.append(run)

    def leave(self, turn: Turn) -> list[Turn]:
        """Remove an answered request, and return the turns that have no blockers as a result."""
        self._unsorted.pop(turn, None)
        unblocked = []
        for run in turn.runs:
            run.unanswered -= 1
            if run.unanswered:
                continue
            if run.following is None:
                del self._last[run.subject]
                continue
            for each in run.following.waiting or ():
                each.blockers -= 1
                if not each.blockers:
                    unblocked.append(each)
            run.following.waiting = None
        return unblocked
