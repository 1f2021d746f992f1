"""Finds "poison" partitions, whose work crashes the worker's process, and quarantines them.

A partition whose owner has crashed is a *suspect*, and is in one of four states:

- *watched*: after the first crash, the partition moves to another worker immediately.
- *waiting*: its next owner crashed too, so it stays unassigned until its trial.
- *trial*: a worker runs it together with only a few other suspects.  If the worker survives a
  little longer than the previous owner did, they are cleared.  If it crashes, only these few remain
  under suspicion.
- *aside*: the partition has crashed three workers as the only suspect on trial.  It is *set aside*:
  no worker runs it, apart from retries with exponential backoff.

The second and third of those solo trials each require a *calm* first: a few seconds in which no
worker crashes.  If something else is killing workers, it also does so during the calm, which resets
the count.  If there is never a calm, a suspect is set aside after many failed trials, provided that
another worker has stayed up meanwhile.

A *false alarm* (the main suspect passes its trial), or a crash that the main suspect cannot
explain, shows that workers also die for other reasons.  Each such event raises the *tolerance*:
partitions move immediately for one more crash before they have to wait.  For the next two minutes,
a suspect is also in *doubt*, unless its owners crash as soon as they receive it.  A suspect in
doubt needs many more crashes before it has to wait.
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
"""How long a watched partition must run on one worker before it stops being a suspect."""
WAIT_SECONDS = 8.0
"""The maximum time that the suspects of one crash wait for their trials to start."""
CALM_SECONDS = (4.0, 8.0)
"""The crash-free periods required before a lone suspect's second and third trials."""
SLOW_SECONDS, SLOW_CRASHES = 6.0, 8
"""If a suspect's owners survive for more than SLOW_SECONDS, their crashes may be a coincidence, so
the suspect has to wait for a trial only after SLOW_CRASHES crashes."""
TOLERANCE_MAX = 3
QUICK_SECONDS = 1.0
"""A crash within this time of receiving a partition is unlikely to be a coincidence."""
DOUBT_CRASHES, DOUBT_ALONE = 12, 5
"""The thresholds for a suspect in doubt: the number of crashes before it must wait for a trial, and
the number of failed solo trials before it is set aside."""
FAILED_TRIALS, SURVIVOR_SECONDS = 7, 30.0
"""The fallback rule for when workers crash so often that there is never a calm.

A suspect is set aside after FAILED_TRIALS failed solo trials, if another worker has been up for
SURVIVOR_SECONDS.  If the suspect's owners crash within QUICK_SECONDS, that much uptime suffices.
"""
ASIDE_SECONDS, ASIDE_SECONDS_MAX = 30.0, 900.0
"""The initial and maximum backoff before a set-aside partition is retried; it doubles each time."""
RETRY_SECONDS = 15.0
"""How much longer than a normal trial the retry of a set-aside partition must survive."""


class Suspect(Struct, frozen=True, omit_defaults=True):
    """The crash record of a partition that may have caused its owner to crash."""

    crashes: int = 1
    """The number of consecutive owners that have crashed."""
    state: Literal["watched", "waiting", "trial", "aside"] = "watched"
    since: float = 0.0
    """The wall-clock time when the partition started waiting or was set aside.

    For a waiting partition, it is 0 until a worker is available for the trial.
    """
    delay: float = 0.0
    """How many seconds its recent owners survived after receiving the partition."""
    alone: int = 0
    """The number of consecutive crashes in which this was the only partition on trial.

    A crash that is not part of any solo trial resets it.
    """
    failed_trials: int = 0
    """The number of failed solo trials.  Unlike ``alone``, unrelated crashes do not reset it."""
    asides: int = 0
    """How many times the partition has been set aside since its last successful retry."""

    @property
    def trial_seconds(self) -> float:
        """How long an owner must survive with this partition to clear it of suspicion."""
        return 1.5 * self.delay + 1.5 + (RETRY_SECONDS if self.asides else 0.0)

    @property
    def aside_seconds(self) -> float:
        return min(ASIDE_SECONDS * 2.0 ** min(self.asides - 1, 20), ASIDE_SECONDS_MAX)

    @property
    def is_single(self) -> bool:
        """Whether the partition must be tried without other suspects on the same worker."""
        return bool(self.alone or self.asides)


@define(eq=False)
class Suspects:
    """The suspect partitions of one partition set, evaluated at the wall-clock time ``now``."""

    now: float
    parts: dict[int, Suspect] = field(factory=dict)
    crashed_at: float = 0.0
    """The wall-clock time of the most recent crash of an owner."""
    tolerance: int = 0
    """The number of recent false alarms and unexplained crashes, up to TOLERANCE_MAX."""
    false_alarm_at: float = 0.0
    """The wall-clock time of the last false alarm or unexplained crash."""
    waits: list[float] = field(factory=list, init=False)
    """Delays, in seconds, after which a timeout expires and the keeper must check again."""
    new_aside: list[int] = field(factory=list, init=False)
    """The partitions that :meth:`blame` has set aside."""

    def with_state(self, *states: str) -> list[int]:
        return [part for part, each in self.parts.items() if each.state in states]

    # -- crashes ---------------------------------------------------------------------------------

    def is_on_trial(self, part: int) -> bool:
        return part in self.parts and self.parts[part].state == "trial"

    def blame(self, ages: Mapping[int, float], has_other_cause: bool, survived: float) -> None:
        """Record a worker's crash against the partitions that it owned.

        :param ages: For each of the worker's partitions, how many seconds the worker had owned it.
        :param has_other_cause: Whether the worker itself is the more likely cause.
        :param survived: The longest uptime among the other workers, in seconds.
        """
        self.crashed_at = self.now
        crashes = {part: self.parts[part].crashes for part in ages if part in self.parts}
        most = max([1, *crashes.values()])
        if any(each.crashes > most and not each.asides for each in self.parts.values()):
            self.tolerate()
        tried = [part for part in ages if self.is_on_trial(part)]
        # If a trial was running, it explains the crash, so the worker's healthy partitions are not
        # blamed.  Repeat suspects still are, or trials would mask those that are not yet waiting.
        blamed = [part for part in crashes if crashes[part] > 1] if tried else list(ages)
        # No solo trial explains this crash, so earlier solo crashes may also have had another
        # cause.
        if len(tried) != 1:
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
        """Raise the tolerance, because a worker crashed for a reason other than the suspects."""
        self.tolerance = min(self.tolerance + 1, TOLERANCE_MAX)
        self.false_alarm_at = self.now

    def _blamed(
        self, before: Suspect, age: float, is_alone: bool, is_excused: bool, survived: float
    ) -> Suspect:
        # A suspect is cleared after trial_seconds, so a greater age means that the clock jumped.
        if before.crashes > 1:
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
        """Apply timeouts: clear suspects that have run long enough, and retry set-aside ones.

        ``ages`` maps each running suspect to the seconds since its owner received it.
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
            # A keeper of an older release assigned this waiting partition.  Treat that as its
            # trial.
            elif each.state == "waiting":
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
        """End the backoff of a set-aside partition, and queue it for a trial."""
        self.parts[part] = replace(self.parts[part], state="waiting", since=0.0)

    def _is_over(self, passed: float, seconds: float, slack: float = 0.0) -> bool:
        """Return whether ``seconds`` have passed; if not, schedule a check ``slack`` after that."""
        if passed < seconds:
            self.waits.append(seconds - passed + slack)
        return passed >= seconds

    # -- trials ----------------------------------------------------------------------------------

    def start_trials(self, waiting: Mapping[int, int], busy: Collection[int]) -> Iterator[int]:
        """Start the trials that are due, and yield their partitions.

        ``waiting`` maps each waiting partition to the worker that would try it.  The workers in
        ``busy`` are already running a trial.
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
        """Return the partitions in one worker's queue whose trial should start now.

        The batch is as small as possible while still letting every suspect in the queue start
        within ``WAIT_SECONDS``.  Suspects that need a solo trial go last, one at a time.
        """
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
