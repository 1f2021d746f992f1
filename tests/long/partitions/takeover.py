"""Measures the time from the end of a worker until others serve all of its partitions."""

from itertools import count

from tests.long.partitions.journal import now, percentile
from tests.long.partitions.worker import Options

WORKERS, PARTITIONS = 16, 256
FORGETTING_SECONDS = 0.3
"""The time in which the keeper notes the running workers again."""
LIMITS = (0.1, 0.3)
"""Seconds of the median, and of the 99th percentile."""


async def measure(workers, asked):
    """Kill a worker and start another one, again and again."""
    kills = asked.kills if workers.options.has_witness else asked.joins
    names = (f"w{number}" for number in count())
    await workers.begin([next(names) for _ in range(WORKERS)])
    times = []
    for _ in range(kills):
        # Each kill counts as a single crash.  The keeper would contain crashes in such a quick row.
        await workers.cluster.clients[0].delete("partitions/jobs/keeper/crashes")
        await workers.sleep(FORGETTING_SECONDS)
        victim = next(iter(workers.pids))
        lost = workers.journals.owned_by(f"{victim}-0")
        killed_at = now()
        workers.kill(victim)
        await workers.until_settled()
        times.append(workers.last_begin(lost) - killed_at)
        await workers.start(next(names))
        await workers.until_settled()
    median, p99 = percentile(times, 0.5), percentile(times, 0.99)
    ttl, limits = workers.options.ttl, LIMITS
    if not workers.options.has_witness:
        limits = (ttl + 0.5, ttl + 0.5)
    figures = [
        f"{kills} kills, {'a' if workers.options.has_witness else 'no'} witness, ttl {ttl:g} s: "
        f"median {median * 1000:.0f} ms, p99 {p99 * 1000:.0f} ms, maximum {max(times):.3f} s"
    ]
    is_late = median > limits[0] or p99 > limits[1]
    return figures, [f"later than {limits}"] if is_late else []


def options(has_witness: bool) -> Options:
    ttl = 10.0 if has_witness else 2.0
    return Options([], "", PARTITIONS, ttl, has_witness=has_witness)
