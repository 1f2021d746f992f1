"""Finds the partitions whose work ends the processes of their workers.

The partitions of a worker that crashes move at once, and are *watched*.  Those whose next owner
crashes too are *waiting*: each worker gets only a few of them at a time, for a *trial* that lasts
a little longer than the previous owner did.  Another crash leaves only these few as suspects.

A partition is set *aside* when it has ended three workers alone.  Before the second and the third
of these trials, no worker may crash for some seconds.  Workers that are killed for another reason
also crash during this calm, and the count begins again.  If there is never a calm, a suspect is set
aside after many failed trials, provided that another worker has stayed up meanwhile.

A false alarm, or a crash that the main suspect does not explain, shows that workers also end for
other reasons.  Each of them lets partitions move at once for one more crash.  For two minutes, a
partition is then in *doubt* unless its owners crash as soon as they get it: much more evidence is
needed before it has to wait.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from math import ceil
from typing import Literal

from attrs import define, field
from msgspec import Struct
from msgspec.structs import replace

from uring.core.partitions.model import elapsed

WATCHED_SECONDS = 120.0
"""The time for which a partition must be served, until a crash of its owner is forgotten."""
WAIT_SECONDS = 8.0
"""The time within which all suspects of one crash get their trials."""
CALM_SECONDS = (4.0, 8.0)
"""The time without any crash before the second and the third trial of a single suspect."""
SLOW_SECONDS, SLOW_CRASHES = 6.0, 8
"""If owners last longer than this, chance explains more: suspects wait only after so many."""
TOLERANCE_MAX = 3
QUICK_SECONDS = 1.0
"""Chance hardly explains crashes that follow the start of the work within this time."""
DOUBT_CRASHES, DOUBT_ALONE = 12, 5
"""In doubt, the crashes after which a suspect waits, and those alone that set it aside."""
FAILED_TRIALS, SURVIVOR_SECONDS = 7, 30.0
"""The failed trials in a row that set a single suspect aside if there is never a calm, and the time
for which another worker must have run then, unless the crashes are quick."""
ASIDE_SECONDS, ASIDE_SECONDS_MAX = 30.0, 900.0
"""The pause before the first retry, which doubles with each one, and its maximum."""
RETRY_SECONDS = 15.0
"""The time that a retry must last in addition to a trial."""


class Suspect(Struct, frozen=True, omit_defaults=True):
    """The record of a partition whose owner has crashed."""

    crashes: int = 1
    """The number of owners in a row that have crashed."""
    state: Literal["watched", "waiting", "trial", "aside"] = "watched"
    since: float = 0.0
    """The wall-clock time when it began to wait, or was set aside; 0 until a worker is there."""
    delay: float = 0.0
    """The seconds for which its recent owners have lasted."""
    alone: int = 0
    """The crashes in which it was the only suspect, without any other crash between them."""
    failed_trials: int = 0
    """The same, regardless of other crashes."""
    asides: int = 0
    """How often it has been set aside, without a successful retry since then."""

    @property
    def trial_seconds(self) -> float:
        """The time for which an owner must last to clear this partition."""
        return 1.5 * self.delay + 1.5 + (RETRY_SECONDS if self.asides else 0.0)

    @property
    def aside_seconds(self) -> float:
        return min(ASIDE_SECONDS * 2.0 ** min(self.asides - 1, 20), ASIDE_SECONDS_MAX)

    @property
    def is_single(self) -> bool:
        """Whether its trial must be the only one of the worker."""
        return bool(self.alone or self.asides)


@define(eq=False)
class Suspects:
    """The suspects among the partitions with one name, at the wall-clock time ``now``."""

    now: float
    parts: dict[int, Suspect] = field(factory=dict)
    crashed_at: float = 0.0
    """The time of the last crash of an owner."""
    tolerance: int = 0
    """The number of recent false alarms, and of crashes that had other causes."""
    false_alarm_at: float = 0.0
    """The time of the last of them."""
    waits: list[float] = field(factory=list, init=False)
    """The seconds after which something changes by itself."""
    new_aside: list[int] = field(factory=list, init=False)
    """The partitions that :meth:`blame` has set aside."""

    def with_state(self, *states: str) -> list[int]:
        return [part for part, each in self.parts.items() if each.state in states]

    # -- crashes ---------------------------------------------------------------------------------

    def is_on_trial(self, part: int) -> bool:
        return part in self.parts and self.parts[part].state == "trial"

    def blame(self, ages: Mapping[int, float], has_other_cause: bool, survived: float) -> None:
        """Note the crash of a worker that has had partitions for ``ages`` seconds.

        The oldest of the other workers has ``survived`` for so many seconds.
        """
        self.crashed_at = self.now
        crashes = {part: self.parts[part].crashes for part in ages if part in self.parts}
        most = max([1, *crashes.values()])
        if any(each.crashes > most and not each.asides for each in self.parts.values()):
            self.tolerate()
        tried = [part for part in ages if self.is_on_trial(part)]
        # A trial explains the crash, but must not hide suspects that have not had to wait yet.
        blamed = [part for part in crashes if crashes[part] > 1] if tried else list(ages)
        if len(tried) != 1:  # so single suspects are not the only cause of crashes
            self.parts |= {n: replace(it, alone=0) for n, it in self.parts.items() if it.alone}
        for part in blamed:
            before = self.parts.get(part)
            if before is None:
                self.parts[part] = Suspect()
            elif before.state != "aside":
                self.parts[part] = self._blamed(
                    before, ages[part], tried == [part], has_other_cause, survived
                )
        self.new_aside += (part for part in tried if self.parts[part].state == "aside")

    def tolerate(self) -> None:
        """Note that a worker has crashed for another reason than the suspects."""
        self.tolerance = min(self.tolerance + 1, TOLERANCE_MAX)
        self.false_alarm_at = self.now

    def _blamed(
        self, before: Suspect, age: float, is_alone: bool, is_excused: bool, survived: float
    ) -> Suspect:
        if before.crashes > 1:  # after this time it is cleared, unless the clock has changed
            age = min(age, before.trial_seconds)
        delay = round(min(max(age, before.delay / 2), WATCHED_SECONDS), 1)
        crashes = before.crashes + 1
        alone = before.alone + 1 if is_alone else 0
        failed_trials = before.failed_trials + is_alone
        is_in_doubt = self.tolerance and delay > QUICK_SECONDS
        is_proven = alone >= (DOUBT_ALONE if is_in_doubt else len(CALM_SECONDS) + 1)
        has_survivor = survived >= (SURVIVOR_SECONDS if delay > QUICK_SECONDS else QUICK_SECONDS)
        is_obvious = is_alone and has_survivor and failed_trials >= FAILED_TRIALS
        if before.asides or is_proven or is_obvious:
            return Suspect(crashes, "aside", self.now, delay, asides=before.asides + 1)
        enough = SLOW_CRASHES if delay > SLOW_SECONDS else 2 + self.tolerance
        if is_in_doubt and crashes < DOUBT_CRASHES and not before.alone:
            return Suspect(crashes, delay=delay)
        if before.state == "trial" or (crashes >= enough and not is_excused):
            return Suspect(crashes, "waiting", 0.0, delay, alone, failed_trials)
        return Suspect(crashes, delay=delay)

    # -- time ------------------------------------------------------------------------------------

    def advance(self, ages: Mapping[int, float]) -> None:
        """Clear the partitions that are served for long enough, and end the pauses of others.

        ``ages`` has the seconds for which each served suspect has had its owner.
        """
        if elapsed(self.false_alarm_at, self.now) >= WATCHED_SECONDS:
            self.tolerance = 0
            self.false_alarm_at = 0.0
        cleared = 0
        for part, each in list(self.parts.items()):
            if each.state == "aside":
                if self._is_over(elapsed(each.since, self.now), each.aside_seconds):
                    self.retry(part)
            elif part not in ages:
                continue
            elif each.state == "waiting":  # a keeper of an older release has assigned it
                self.parts[part] = replace(each, state="trial", since=0.0)
            elif each.crashes <= 1:
                if self._is_over(ages[part], WATCHED_SECONDS, slack=10.0):
                    del self.parts[part]
            elif self._is_over(ages[part], each.trial_seconds):
                self.parts[part] = Suspect(delay=each.delay)
                self.waits.append(WATCHED_SECONDS)
                if each.delay <= SLOW_SECONDS and not each.asides:
                    cleared = max(cleared, each.crashes)
        if cleared > max((it.crashes for it in self.parts.values() if not it.asides), default=0):
            self.tolerate()

    def retry(self, part: int) -> None:
        """End the pause of a partition that is set aside."""
        self.parts[part] = replace(self.parts[part], state="waiting", since=0.0)

    def _is_over(self, passed: float, seconds: float, slack: float = 0.0) -> bool:
        """Tell whether a time is over; if not, ask to be called again up to ``slack`` later."""
        if passed < seconds:
            self.waits.append(seconds - passed + slack)
        return passed >= seconds

    # -- trials ----------------------------------------------------------------------------------

    def start_trials(self, waiting: Mapping[int, int], busy: Collection[int]) -> Iterator[int]:
        """Yield the waiting partitions that start now.

        ``waiting`` has the worker for each of them.  The workers in ``busy`` have a trial already.
        """
        queues: defaultdict[int, list[int]] = defaultdict(list)
        for part, worker in waiting.items():
            if not self.parts[part].since:
                self.parts[part] = replace(self.parts[part], since=self.now)
            if self._is_ready(part):
                queues[worker].append(part)
        for worker, queue in queues.items():
            for part in self._next_trial(queue, worker in busy):
                self.parts[part] = replace(self.parts[part], state="trial", since=0.0)
                self.waits.append(self.parts[part].trial_seconds)
                yield part

    def _is_ready(self, part: int) -> bool:
        each = self.parts[part]
        if not each.alone:
            return True
        calm = CALM_SECONDS[min(each.alone, len(CALM_SECONDS)) - 1]
        return self._is_over(elapsed(self.crashed_at, self.now), calm)

    def _next_trial(self, queue: list[int], is_busy: bool) -> list[int]:
        """Return so many partitions of one worker's queue that none has to wait for too long."""
        parts = self.parts
        several = [part for part in queue if not parts[part].is_single]
        waited = {part: elapsed(parts[part].since, self.now) for part in several}
        overdue = [part for part in several if self._is_over(waited[part], WAIT_SECONDS)]
        if overdue or is_busy:
            return overdue
        if not several:
            return queue[:1]
        longest = max(waited.values())
        oldest = [part for part in several if waited[part] == longest]
        seconds = max(parts[part].trial_seconds for part in oldest)
        trials = 1 + (WAIT_SECONDS - longest) // seconds
        return oldest[: ceil(len(oldest) / trials)]
