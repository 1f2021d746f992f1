"""Finds "poison" partitions, whose work crashes the worker's process, and quarantines them.

A partition whose owner has crashed is a *suspect*, and is in one of four states:

- *watched*: after the first crash, the partition moves to another worker immediately.
- *waiting*: its next owner crashed too, so it stays unassigned until its trial.
- *trial*: a worker runs it together with only a few other suspects.  If the worker survives a
  little longer than the previous owner did, they are cleared.  If it crashes, only these few remain
  under suspicion.  In a *solo trial*, the partition is the worker's only suspect on trial.
- *aside*: the partition has failed three solo trials in a row.  It is *set aside*: no worker runs
  it, apart from retries with exponential backoff.

The second and third solo trials start only after a *calm*: a few seconds in which no worker
crashes.  If something else is killing workers, a crash during that wait reveals it, and resets the
count of failed trials.  If there is never a calm, a suspect is set aside after many failed trials,
provided that another worker has stayed up meanwhile.

Workers also die for unrelated reasons.  That becomes apparent when the suspect with the most
crashes passes its trial (a *false alarm*), or when a worker crashes without owning that suspect.
Each such event raises the *tolerance*, the number of extra crashes that a suspect is allowed before
it has to wait.  For the next two minutes, suspects also get the benefit of the *doubt*: they need
many more crashes before they have to wait, unless their owners crash immediately after receiving
them.
"""

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping
from math import ceil
from typing import Literal

from attrs import define, field
from msgspec import Struct
from msgspec.structs import replace

from uring.core.partitions.model import elapsed
from uring.utils.backoff import backoff_delay

WATCHED_SECONDS = 120.0
"""A partition stops being a suspect once it has run on one worker for this long."""
WAIT_SECONDS = 8.0
"""The maximum time that suspect partitions stay unassigned while they wait for a trial."""
CALM_SECONDS = (4.0, 8.0)
"""The crash-free periods that must precede a suspect's second and third solo trials."""
SLOW_SECONDS = 6.0
"""A crash is *slow* if the worker had owned the partition for longer than this.  A slow crash may
be unrelated to the partition.

The time includes detecting the crash, which takes up to ``ttl`` seconds without a witness.
"""
SLOW_CRASHES = 8
"""The number of slow crashes after which a partition is left unassigned until its trial."""
TOLERANCE_MAX = 3
QUICK_SECONDS = 1.0
"""If a worker crashes this soon after receiving a partition, the partition is the likely cause."""
DOUBT_CRASHES = 12
"""While workers are known to crash for unrelated reasons, a partition keeps being reassigned until
it has seen this many crashes.  Only then does it have to wait for a trial."""
DOUBT_ALONE = 5
"""While workers are known to crash for unrelated reasons, a partition is set aside only after this
many failed solo trials in a row."""
FAILED_TRIALS = 7
"""A partition is set aside after this many failed solo trials in total, even if unrelated crashes
keep resetting its count of consecutive failures."""
SURVIVOR_SECONDS = 30.0
"""FAILED_TRIALS applies only if another worker has been up this long, which shows that workers
without the partition survive.  If the partition crashes its owners within QUICK_SECONDS, an uptime
of QUICK_SECONDS is enough."""
ASIDE_SECONDS = 30.0
"""The initial backoff before a set-aside partition is retried.  It doubles each time."""
ASIDE_SECONDS_MAX = 900.0
RETRY_SECONDS = 15.0
"""The extra length of a trial for a partition that was previously set aside."""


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
    """How many seconds the partition's recent owners survived after receiving it."""
    alone: int = 0
    """The number of consecutive failed solo trials, in which no other suspect was on trial.

    Any crash outside a solo trial resets the count.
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
        return backoff_delay(self.asides - 1, ASIDE_SECONDS, ASIDE_SECONDS_MAX)

    @property
    def is_single(self) -> bool:
        """Whether the partition's trial must run on a worker that has no other suspect on trial."""
        return bool(self.alone or self.asides)


@define(eq=False)
class Suspects:
    """The suspect partitions of one partition set, evaluated at the wall-clock time ``now``."""

    now: float
    parts: dict[int, Suspect] = field(factory=dict)
    crashed_at: float = 0.0
    """The wall-clock time of the most recent crash of an owner."""
    tolerance: int = 0
    """The number of recent crashes that the suspects did not cause, up to TOLERANCE_MAX."""
    false_alarm_at: float = 0.0
    """The wall-clock time of the latest crash that the suspects did not cause."""
    waits: list[float] = field(factory=list, init=False)
    """The delays, in seconds, after which the partition keeper must check the timeouts again."""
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
        # If the worker was running a trial, the partitions on trial probably caused the crash, so
        # don't blame its healthy partitions.  Still blame every partition with several earlier
        # crashes, or a poison partition could escape blame during another partition's trial.
        blamed = [part for part in crashes if crashes[part] > 1] if tried else list(ages)
        # This crash was not in a solo trial, so something else may be killing workers.  That could
        # also be why earlier solo trials failed, so reset the counts of those failures.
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
        """Record a crash that the suspects did not cause, so that they are blamed less readily."""
        self.tolerance = min(self.tolerance + 1, TOLERANCE_MAX)
        self.false_alarm_at = self.now

    def _blamed(
        self, before: Suspect, age: float, is_alone: bool, is_excused: bool, survived: float
    ) -> Suspect:
        # ``age`` is how long the crashed worker owned the partition.  It can exceed trial_seconds
        # only if the clock jumped, because the suspect would have been cleared by then.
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
        """Apply timeouts: clear suspects that have run long enough, and retry set-aside partitions.

        ``ages`` maps each running suspect partition to the seconds since its owner received it.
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
            # A stored suspect can be waiting although it has an owner.  Its trial starts now.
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
        """Return whether ``passed`` has reached the timeout ``seconds``.

        If it has not, ask the keeper to check again ``slack`` seconds after the timeout expires.
        """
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
