"""Many workers with the real client and the real keeper, in one process and on a Clock."""

from collections import Counter
from heapq import heappop, heappush
from itertools import count
from random import Random

from attrs import define, field
from twisted.internet.base import DelayedCall
from twisted.internet.defer import Deferred

from tests.support.memory_cluster import MemoryCluster
from uring.core.diagnosis.cluster_view import ProbeResult
from uring.core.diagnosis.job_findings import check_work
from uring.core.engine.requests import read, write
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import Revoke
from uring.core.partitions.keeper import Keeper
from uring.core.partitions.model import PREFIX, is_report, load, partitions_range
from uring.core.partitions.views import view
from uring.core.watch import Watch

STEP_SECONDS = 0.05
BEGINNING = 1_800_000_000.0


def result(coroutine, meanwhile=lambda: None):
    """Return the result of a coroutine that waits at most for ``meanwhile``."""
    results = []
    Deferred.fromCoroutine(coroutine).addBoth(results.append)
    meanwhile()
    (found,) = results
    if hasattr(found, "raiseException"):
        found.raiseException()
    return found


class HeapClock:
    """Like Twisted's Clock, which is too slow here because it sorts all calls for each new one."""

    def __init__(self):
        self._now, self._calls, self._order = 0.0, [], count()

    def seconds(self):
        return self._now

    def callLater(self, delay, function, *args, **kwargs):
        call = DelayedCall(
            self._now + delay, function, args, kwargs, lambda call: None, self._push, self.seconds
        )
        self._push(call)
        return call

    def callFromThread(self, function):
        self.callLater(0, function)

    def _push(self, call):
        heappush(self._calls, (call.getTime(), next(self._order), call))

    def advance(self, seconds):
        self._now += seconds
        while self._calls and self._calls[0][0] <= self._now:
            call = heappop(self._calls)[2]
            if call.active() and call.getTime() > self._now:  # it was postponed
                self._push(call)
            elif call.active():
                call.called = 1
                call.func(*call.args, **call.kw)


@define(eq=False)
class Process:
    label: str
    jobs: object
    options: dict
    is_alive: bool = True

    def numbers(self):
        return sorted(part.number for part in self.jobs.now) if self.is_alive else []


@define(eq=False)
class Fleet:
    """The workers of the partitions "jobs".  It fails if a partition ever has two owners."""

    count: int
    seed: int = 0
    restart_seconds: tuple = (0.5, 1.5)
    """The time after which the supervisor starts a worker again."""
    bad: dict = field(factory=dict)
    """For each partition whose work ends its process, a function that returns after how long."""
    rates: list = field(factory=list)
    """The true load of each partition per second."""
    noise: list = field(factory=list)
    """A factor for each of them."""
    running: dict = field(factory=dict, init=False)
    crashes: list = field(factory=list, init=False)
    """The times of the crashes that bad partitions have caused."""
    starts: list = field(factory=list, init=False)
    """Each start of work: the time, the partition, and the label of the worker."""
    interruptions: list = field(factory=list, init=False)
    """The same for each end of work in a process that goes on."""
    reports: list = field(factory=list, init=False)
    """The times at which reports were stored."""
    writes: int = field(default=0, init=False)
    """The number of keys below partitions/ that were changed."""
    random: Random = field(init=False)
    clock: HeapClock = field(init=False)
    cluster: MemoryCluster = field(init=False)
    keeper: Keeper = field(init=False)
    _owners: dict = field(factory=dict, init=False)
    _coroutines: list = field(factory=list, init=False)
    _errors: list = field(factory=list, init=False)

    def __attrs_post_init__(self):
        self.random, self.clock = Random(self.seed), HeapClock()
        self.clock.advance(BEGINNING + self.random.uniform(0, 60))
        self.cluster = MemoryCluster(self.clock)
        self.cluster.engine.watch(Watch(prefix=PREFIX), self)
        self._start_keeper()
        self.clock.callLater(1.0, self._add_loads)

    @property
    def now(self):
        return self.clock.seconds()

    def _start_keeper(self):
        self.keeper = Keeper(self.cluster.engine, self.clock, lambda: True, self.clock.seconds)
        self.keeper.start()

    def replace_keeper(self, meanwhile=lambda: None):
        self.keeper.stop()
        meanwhile()
        self._start_keeper()

    def run(self, seconds, each_second=lambda: None):
        for step in range(1, round(seconds / STEP_SECONDS) + 1):
            self.clock.advance(STEP_SECONDS)
            if not step % round(1 / STEP_SECONDS):
                each_second()
        for failure in self._errors:
            failure.raiseException()

    # -- workers ---------------------------------------------------------------------------------

    def start(self, label, **options):
        jobs = self.cluster.client().partitions("jobs", self.count, **options)
        process = self.running[label] = Process(label, jobs, options)
        working = Deferred.fromCoroutine(self._work(process))
        self._coroutines.append(working.addErrback(self._errors.append))
        return jobs

    def start_many(self, number, is_named=False, **options):
        for label in (f"w{each}" for each in range(number)):
            self.start(label, worker=label if is_named else None, **options)

    async def _work(self, process):
        async with process.jobs as jobs:
            async for part in jobs:
                before, owner = self._owners.get(part.number, (None, None))
                assert before is None or not (owner.is_alive and before.is_held), part.title
                self._owners[part.number] = part, process
                self.starts.append((self.now, part.number, process.label))
                part.when_lost().addCallback(self._lost, process, part.number)
                if part.number in self.bad:
                    self.clock.callLater(self.bad[part.number](), self._crash, process, part)

    def _lost(self, error, process, number):
        if process.is_alive:
            self.interruptions.append((self.now, number, process.label))

    def _crash(self, process, part):
        if process.is_alive and part.is_held and part.number in self.bad:
            self.crashes.append(self.now)
            self.kill(process.label, restart=True)

    def kill(self, label, restart=False, has_witness=True):
        process = self.running.pop(label)
        process.is_alive, membership = False, process.jobs._membership
        process.jobs._joining.cancel()
        membership.close()
        if has_witness:
            revoke = Revoke(membership._lease.id)
            self.clock.callLater(0.01, self.cluster.engine.submit, [revoke], lambda results: None)
        if restart:
            pause = self.random.uniform(*self.restart_seconds)
            self.clock.callLater(pause, lambda: self.start(label, **process.options))

    def stop(self, label):
        process = self.running.pop(label)
        process.jobs.stop()

    # -- load ------------------------------------------------------------------------------------

    def _add_loads(self):
        self.clock.callLater(1.0, self._add_loads)
        for number, (part, process) in self._owners.items() if self.rates else ():
            if process.is_alive and part._loss is None:
                part.add_load(self.rates[number] * (self.noise[number] if self.noise else 1))

    def vary(self, share=0.2):
        self.noise = [self.random.uniform(1 - share, 1 + share) for _ in self.rates]

    def imbalance(self):
        """Return the true load of the fullest worker, relative to the best that is possible."""
        weights = {label: it.options.get("weight", 1) for label, it in self.running.items()}
        levels = [
            sum(self.rates[number] for number in each.numbers()) / weights[label]
            for label, each in self.running.items()
        ]
        mean = sum(self.rates) / sum(weights.values())
        return max(levels) / max(mean, max(self.rates) / max(weights.values()))

    # -- what operators see and do ---------------------------------------------------------------

    def done(self, coroutine):
        """Return the result of a call of a client."""
        return result(coroutine, lambda: self.run(STEP_SECONDS))

    def keys(self):
        (keys,) = result(read(self.cluster.engine, partitions_range("jobs")))
        return load("jobs", keys.items)

    def view(self):
        return view(self.keys(), self.now)

    def act(self, action, *arguments):
        (done,) = result(write(self.cluster.engine, action(self.keys(), *arguments)))
        assert done.succeeded

    def served(self):
        return {number for each in self.running.values() for number in each.numbers()}

    def sizes(self):
        return {label: len(each.numbers()) for label, each in self.running.items()}

    def largest_round(self, since):
        """Return the most partitions that were interrupted within four seconds."""
        seconds = Counter(int(at) for at, _, _ in self.interruptions if at >= since)
        return max((sum(seconds[at + n] for n in range(4)) for at in list(seconds)), default=0)

    # -- the watch (see uring.core.watch.Sink) ---------------------------------------------------

    full = False

    def on_events(self, batch):
        changes = [it for each in batch for it in each.events if isinstance(it, Change)]
        self.writes += len(changes)
        self.reports += [self.now for it in changes if is_report(it.name) and it.old and it.new]

    def subscribed(self, revision): ...
    def progress(self, revision): ...


def findings(fleet):
    """Return what ``uring doctor`` finds."""
    return list(check_work([ProbeResult("n1:8080", True, partitions=(fleet.view(),))]))


def zipf(count, skew, random=None):
    """Return loads by Zipf's law; without ``random``, the heaviest partitions are neighbours."""
    rates = [1000 * rank**-skew for rank in range(1, count + 1)]
    if random is not None:
        random.shuffle(rates)
    return rates
