"""Measurements of concurrency keys and rate limits, with four workers and a new set of timers."""

import json
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from attrs import frozen

from bench.cluster import ClusterFailed
from bench.timers.cancellation import CANCELLATION_WORKLOADS
from bench.timers.scenarios import FEW_WORKERS, new_set
from bench.timers.stores import UringStore
from bench.timers.tenant_worker import Attempt, Options
from bench.timers.workloads import DAY_SECONDS, FEW_TIMERS, Workers, spawned
from bench.workloads import Figures, Settings

PER_KEY = 2
OTHER_KEYS = 100
OTHER_RATE = 50
"""The timers of all other keys that are due each second, beside a backlog."""
TURNS = 10
"""The timers of each key in timers-turns."""
LIMIT = 100
LOW_LIMIT = 10
SETTLE_SECONDS = 1.0
SHARED_LIMIT = 50
WARM_UP_SECONDS_MAX = 90
QUOTA = 200


@frozen
class Inputs:
    """The inputs that should make no difference."""

    library: str = "asyncio"
    concurrency: int = 8
    busy_key: str = "busy"
    """The other keys begin with "tenant"."""
    age_seconds: float = 0
    """A backlog's due times are spread over this period."""
    limited_keys: int = 0
    """The number of concurrency keys among the timers that share a rate limit."""

    def options(self, **others: float) -> Options:
        return Options(self.library, self.concurrency)._replace(**others)

    def backlog(self, keys: list[str | None]) -> list[tuple[str | None, float]]:
        """Return a timer that is due already for each element of ``keys``."""
        step = self.age_seconds / len(keys)
        first = time.time() - self.age_seconds
        return [(key, first + number * step) for number, key in enumerate(keys)]


DEFAULT = Inputs()


@contextmanager
def _connected(
    store: UringStore, timers: str, options: Options, count: int = FEW_WORKERS
) -> Iterator[Workers]:
    """Run workers that wait for the command "start"."""
    program = ("bench.timers.tenant_worker", store.address, timers, json.dumps(options._asdict()))
    with spawned(store, timers, count, *program) as workers:
        yield workers


@contextmanager
def _running(store: UringStore, timers: str, options: Options) -> Iterator[Workers]:
    with _connected(store, timers, options) as workers:
        workers.usage("start")
        workers.wait_until_joined()
        yield workers


def _attempts(workers: Workers, command: str = "") -> list[Attempt]:
    """Return the attempts that have finished since the previous call."""
    return [Attempt(*each) for each in workers.usage(command).delays]


def _wait_for_attempts(
    workers: Workers, count: int, command: str = "", except_key: str = ""
) -> list[Attempt]:
    attempts = [each for each in _attempts(workers, command) if each.key != except_key]

    def have_finished() -> bool:
        attempts.extend(each for each in _attempts(workers) if each.key != except_key)
        return len(attempts) >= count

    workers.wait_for("the jobs", have_finished)
    return attempts


def _tenant(number: int) -> str:
    return f"tenant/{number}"


def _add_others(store: UringStore, timers: str, first: float, seconds: float) -> int:
    """Add timers of other keys that are due one by one.  Return how many."""
    count = max(1, round(OTHER_RATE * seconds))
    dues = [(_tenant(it % OTHER_KEYS), first + it / OTHER_RATE) for it in range(count)]
    store.add_keyed(timers, dues)
    return count


def _p99_ms(delays: Iterable[float]) -> float:
    ordered = sorted(delays)
    return ordered[len(ordered) * 99 // 100] * 1000


def beside_backlog(store: UringStore, settings: Settings, inputs: Inputs = DEFAULT) -> Figures:
    """Measure the delays of other keys, with workers that start before and after a backlog."""
    timers = new_set()
    options = inputs.options(per_key=PER_KEY, job_seconds=0.02)
    seconds = 2 * settings.seconds
    with _running(store, timers, options) as workers:
        store.add_keyed(timers, inputs.backlog([inputs.busy_key] * settings.keys))
        count = _add_others(store, timers, time.time(), seconds)
        early = _wait_for_attempts(workers, count, except_key=inputs.busy_key)
    with _connected(store, timers, options) as workers:
        count = _add_others(store, timers, time.time(), seconds)
        began = time.time()
        late = _wait_for_attempts(workers, count, "start", except_key=inputs.busy_key)
    return {
        "other_p99_ms": _p99_ms(each.started - each.due for each in early),
        "other_late_p99_ms": _p99_ms(each.started - max(each.due, began) for each in late),
    }


def busy_key(store: UringStore, settings: Settings, inputs: Inputs = DEFAULT) -> Figures:
    """Measure the throughput of one key, and the writes while all its slots are taken."""
    timers = new_set()
    store.add_keyed(timers, inputs.backlog([inputs.busy_key] * settings.keys))
    with _running(store, timers, inputs.options(per_key=PER_KEY)) as workers:
        began = time.time()
        time.sleep(2 * settings.seconds)
        ended = time.time()
        finished = sum(began <= each.finished < ended for each in _attempts(workers, "block"))
        time.sleep(SETTLE_SECONDS)
        writes = store.writes()
        time.sleep(2 * settings.seconds)
        writes = store.writes() - writes
        workers.usage("wake")
    return {"busy_rate": finished / (ended - began), "blocked_writes": writes}


def _largest_spread(attempts: Iterable[Attempt], keys: int) -> int:
    """Return the largest difference between the finished attempts of two keys at any moment."""
    finished: Counter[str | None] = Counter()
    reached = Counter({0: keys})  # how many keys have finished at least so many attempts
    lowest = 0
    spread = 0
    for attempt in sorted(attempts, key=lambda each: each.finished):
        finished[attempt.key] += 1
        reached[finished[attempt.key]] += 1
        if reached[lowest + 1] == keys:
            lowest += 1
        spread = max(spread, finished[attempt.key] - lowest)
    return spread


def turns(store: UringStore, settings: Settings, inputs: Inputs = DEFAULT) -> Figures:
    """Compare the progress of keys with equal backlogs, which were stored one after the other."""
    timers = new_set()
    keys = max(2, settings.keys // 100)
    store.add_keyed(timers, inputs.backlog([_tenant(it // TURNS) for it in range(keys * TURNS)]))
    with _connected(store, timers, inputs.options(per_key=PER_KEY, job_seconds=0.02)) as workers:
        began = time.time()
        attempts = _wait_for_attempts(workers, keys * TURNS, "start")
    return {
        "turn_spread": _largest_spread(attempts, keys),
        "job_rate": len(attempts) / (max(each.finished for each in attempts) - began),
    }


def _megabytes_when_idle(workers: Workers, store: UringStore) -> float:
    """A timer that is set last shows that the workers have caught up."""
    store.add_keyed(workers.timers, [("last", time.time())])
    _wait_for_attempts(workers, 1)
    time.sleep(SETTLE_SECONDS)
    return workers.usage().megabytes


def _megabytes(store: UringStore, keys: int, inputs: Inputs) -> tuple[float, float]:
    """Return the memory of workers that start before and after the timers are stored."""
    timers = new_set()
    options = inputs.options(per_key=PER_KEY)
    tomorrow = time.time() + DAY_SECONDS
    with _running(store, timers, options) as workers:
        store.add_keyed(timers, [(_tenant(it), tomorrow + it) for it in range(keys)])
        early = _megabytes_when_idle(workers, store)
    with _running(store, timers, options) as workers:
        return early, _megabytes_when_idle(workers, store)


def many_keys(store: UringStore, settings: Settings, inputs: Inputs = DEFAULT) -> Figures:
    """Compare the memory for many keys, each with one future timer, with that for few."""
    few_early, few_late = _megabytes(store, FEW_TIMERS, inputs)
    many_early, many_late = _megabytes(store, settings.keys, inputs)
    return {"keys_growth": many_early / few_early, "keys_late_growth": many_late / few_late}


def _add_limited(store: UringStore, timers: str, count: int, inputs: Inputs) -> None:
    keys = [_tenant(it) for it in range(inputs.limited_keys)] or [None]
    store.add_keyed(timers, inputs.backlog([keys[it % len(keys)] for it in range(count)]))


def limited(store: UringStore, settings: Settings, inputs: Inputs = DEFAULT) -> Figures:
    """Measure the time that a backlog takes under a rate limit."""
    timers = new_set()
    count = max(1, settings.keys // 20)
    _add_limited(store, timers, count, inputs)
    with _connected(store, timers, inputs.options(rate=LIMIT, job_seconds=0.02)) as workers:
        began = time.time()
        attempts = _wait_for_attempts(workers, count, "start")
        time.sleep(SETTLE_SECONDS)
        attempts += _attempts(workers)
    if any(each.number != 1 for each in attempts):
        raise ClusterFailed(f"{store.name}: waiting for a grant has counted as an attempt")
    return {
        "limited_seconds": max(each.finished for each in attempts) - began,
        "limited_attempts": len(attempts) / count,
    }


def raised(store: UringStore, settings: Settings, inputs: Inputs = DEFAULT) -> Figures:
    """Measure the time from raising a limit to the end of the first second with 80 % of it."""
    timers = new_set()
    count = LIMIT * 8 // 10
    _add_limited(store, timers, min(settings.keys, 100 * LIMIT), inputs)
    with _running(store, timers, inputs.options(rate=LOW_LIMIT, job_seconds=0.02)) as workers:
        time.sleep(settings.seconds)
        began = time.time()
        workers.usage(f"rate {LIMIT}")
        starts: list[float] = []

        def ends_of_fast_seconds() -> list[float]:
            starts.extend(each.started for each in _attempts(workers))
            starts.sort()
            windows = zip(starts, starts[count - 1 :], strict=False)
            return [last for first, last in windows if last - first <= 1]

        workers.wait_for("the higher rate", ends_of_fast_seconds)
        return {"raise_seconds": ends_of_fast_seconds()[0] - began}


def _wait_until_steady(workers: Workers) -> None:
    """Wait until a worker has read its timers, which keeps it busy and makes its memory grow."""
    deadline = time.monotonic() + WARM_UP_SECONDS_MAX
    before = workers.usage()
    while time.monotonic() < deadline:
        time.sleep(SETTLE_SECONDS)
        after = workers.usage()
        is_calm = after.cpu_seconds - before.cpu_seconds < SETTLE_SECONDS / 5
        if after.delays and is_calm and after.megabytes - before.megabytes < 0.1:
            return
        before = after


def _under_shared_limit(
    store: UringStore, timers: str, options: Options, seconds: float
) -> tuple[float, float, float]:
    """Return one worker's CPU time for each job, its share of the rate, and its memory."""
    with _connected(store, timers, options, 1) as workers:
        _wait_for_attempts(workers, 1, "start")
        _wait_until_steady(workers)
        before = workers.usage()
        began = time.time()
        time.sleep(seconds)
        after = workers.usage()
        allowed = SHARED_LIMIT * (time.time() - began)
    jobs = max(1, len(after.delays))
    return (after.cpu_seconds - before.cpu_seconds) / jobs, jobs / allowed, after.megabytes


def shared(store: UringStore, settings: Settings, inputs: Inputs = DEFAULT) -> Figures:
    """Compare many keys that wait for one limit with few, for both ways to pass that limit."""
    seconds = 2 * settings.seconds
    many = new_set()
    store.add_keyed(many, inputs.backlog([_tenant(it) for it in range(settings.keys)]))
    figures = {}
    for limit in ("object", "function"):
        options = inputs.options(per_key=1, rate=SHARED_LIMIT, job_seconds=0)._replace(limit=limit)
        few = new_set()
        store.add_keyed(few, inputs.backlog([_tenant(it) for it in range(FEW_TIMERS)]))
        few_cpu, _, _ = _under_shared_limit(store, few, options, seconds)
        cpu, share, megabytes = _under_shared_limit(store, many, options, seconds)
        figures[f"{limit}_cpu_growth"] = cpu / few_cpu
        figures[f"{limit}_rate_percent"] = 100 * share
        figures[f"{limit}_megabytes"] = megabytes
    return figures


def newcomer(store: UringStore, settings: Settings, inputs: Inputs = DEFAULT) -> Figures:
    """Measure a new tenant's delay, behind tenants that have just used up their own limits."""
    timers = new_set()
    keys: list[str | None] = [_tenant(it) for it in range(max(1, settings.keys * 3 // 100))]
    options = inputs.options(per_key=1, rate=1, per=600, job_seconds=0)._replace(limit="own")
    store.add_keyed(timers, inputs.backlog(keys))
    with _connected(store, timers, options) as workers:
        _wait_for_attempts(workers, len(keys), "start")
        store.add_keyed(timers, inputs.backlog(keys))
        store.add_keyed(timers, [("new", time.time())])
        (attempt,) = _wait_for_attempts(workers, 1)
    return {"newcomer_seconds": attempt.started - attempt.due}


def quota(store: UringStore, settings: Settings, inputs: Inputs = DEFAULT) -> Figures:
    """Count the timers that run on a daily quota which is just large enough for all of them."""
    figures: Figures = {}
    for limit in ("object", "function"):
        timers = new_set()
        options = inputs.options(concurrency=2, per_key=PER_KEY)
        options = options._replace(rate=QUOTA, per=DAY_SECONDS, burst=QUOTA, limit=limit)
        with _running(store, timers, options) as workers:
            store.add_keyed(timers, inputs.backlog([_tenant(it % 10) for it in range(QUOTA)]))
            count = len(_wait_for_attempts(workers, 1))
            previous = 0
            while previous < count < QUOTA:
                previous = count
                time.sleep(3 * SETTLE_SECONDS)
                count += len(_attempts(workers))
        figures[f"{limit}_quota_runs"] = count
    return figures


TENANT_WORKLOADS: dict[str, Callable[[UringStore, Settings], Figures]] = {
    "timers-backlog": beside_backlog,
    "timers-busy": busy_key,
    "timers-turns": turns,
    "timers-keys": many_keys,
    "timers-limited": limited,
    "timers-raised": raised,
    "timers-shared": shared,
    "timers-newcomer": newcomer,
    "timers-quota": quota,
    **CANCELLATION_WORKLOADS,
}
