"""Measures how a simulated fleet balances its load, and how it copes with crashes and kills."""

from collections import Counter
from itertools import count

from attrs import frozen

from tests.core.partitions.fleet import Fleet, zipf

NOISE_SECONDS = (1, 5, 10)
"""The times for which the load of a partition keeps each of its random values."""
FIRST_KILLS = 6


@frozen
class Balancing:
    before: float
    after: float
    """The imbalance after 60 seconds."""
    largest_round: int
    later_moves: int
    """The moves in the time of rest."""
    reports: int
    """The most reports within one second."""
    after_shift: float
    """The imbalance 60 seconds after all loads were shuffled."""

    def wrong(self, partitions):
        return (
            max(self.after, self.after_shift) > 1.2
            or self.largest_round > 0.09 * partitions
            or self.later_moves > max(2, partitions / 100)
            or self.reports >= 20
        )


def balance(partitions, workers, skew, seed, rest_seconds=600):
    fleet, seconds = Fleet(partitions, seed), count()
    fleet.rates = zipf(partitions, skew, fleet.random if seed % 2 else None)

    def vary():
        if not next(seconds) % NOISE_SECONDS[seed % len(NOISE_SECONDS)]:
            fleet.vary()

    fleet.start_many(workers, balance="load", ttl=60)
    fleet.run(1, vary)
    before = fleet.imbalance()
    fleet.run(59, vary)
    after, moves = fleet.imbalance(), len(fleet.interruptions)
    fleet.run(rest_seconds, vary)
    later_moves = len(fleet.interruptions) - moves
    fleet.random.shuffle(fleet.rates)
    fleet.run(60, vary)
    reports = max(Counter(map(int, fleet.reports)).values())
    return Balancing(before, after, fleet.largest_round(0), later_moves, reports, fleet.imbalance())


@frozen
class Containment:
    crashes: int
    """Those of the first 60 seconds."""
    is_contained: bool
    """Whether only the bad partition is set aside then, and all others are served."""
    needless: int
    """The interruptions in the next four minutes that do not follow a retry."""

    def wrong(self):
        return self.crashes > 8 or not self.is_contained or self.needless


def contain(delay, seed, later_seconds=240):
    """Let one of 64 partitions end its process, while a supervisor restarts three workers."""
    fleet = Fleet(64, seed, restart_seconds=((0.2, 0.6), (0.5, 1.5), (1.0, 3.0))[seed % 3])
    bad = fleet.random.randrange(64)
    fleet.bad[bad] = lambda: delay * fleet.random.uniform(0.9, 1.1)
    fleet.rates = zipf(64, 0.5, fleet.random)
    fleet.start_many(3, is_named=bool(seed % 2), balance="count" if seed % 4 < 3 else "load")
    fleet.run(60)
    crashes, end = len(fleet.crashes), fleet.now
    aside = [each["partition"] for each in fleet.view()["set_aside"]]
    is_retrying = end - fleet.crashes[-1] < 0.5
    is_contained = aside == [bad] and (is_retrying or len(fleet.served() - {bad}) == 63)
    fleet.rates = []
    fleet.run(later_seconds)
    needless = sum(
        not any(0 <= at - crash < 5 for crash in fleet.crashes)
        for at, _, _ in fleet.interruptions
        if at > end and seed % 4 < 3
    )
    return Containment(crashes, is_contained, needless)


@frozen
class Kills:
    is_aside: bool
    """Whether any partition was set aside, or has got no owner again."""
    take_overs: list[float]
    """For each kill of an owner, the seconds until all its partitions had another one."""

    @property
    def later(self):
        """The take-overs after the keeper could see that workers are killed at random."""
        return self.take_overs[FIRST_KILLS:]


def kill_at_random(partitions, workers, seconds_between, seed, kills=30):
    """Kill workers, which a supervisor restarts.  With an odd seed, they have names."""
    fleet, lost, aside = Fleet(partitions, seed), [], []
    fleet.start_many(workers, is_named=bool(seed % 2), ttl=60)
    fleet.run(2)
    for _ in range(kills):
        if fleet.running:
            victim = fleet.random.choice(sorted(fleet.running))
            lost.append((fleet.now, fleet.running[victim].numbers()))
            fleet.kill(victim, restart=True)
        fleet.run(fleet.random.uniform(*seconds_between))
        aside += fleet.view()["set_aside"]
    fleet.run(20)

    def wait(part, since):
        starts = (at for at, each, _ in fleet.starts if each == part and at > since)
        return next(starts, fleet.now) - since

    take_overs = [max(wait(part, at) for part in parts) for at, parts in lost if parts]
    return Kills(bool(aside) or len(fleet.served()) < partitions, take_overs)
