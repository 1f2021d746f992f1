"""Lets workers balance partitions whose loads follow Zipf's law, and vary by 20 %."""

from collections import Counter

from tests.long.partitions.journal import now
from tests.long.partitions.worker import Options
from tests.support.waiting import until

WORKERS, PARTITIONS, SKEW = 8, 128, 0.8
OPTIONS = Options([], "", PARTITIONS, 10.0, balance="load", skew=SKEW)
BALANCING_SECONDS, REST_SECONDS = 60, 120


def imbalance(workers):
    workers.journals.read()
    rates, totals = [rank**-SKEW for rank in range(1, PARTITIONS + 1)], Counter()
    for part, tenure in workers.journals.owners.items():
        totals[tenure.worker] += rates[part]
    return max(totals.values()) / max(sum(rates) / WORKERS, max(rates))


async def measure(workers, asked):
    await workers.begin([f"w{number}" for number in range(WORKERS)])
    began, before = now(), imbalance(workers)
    await until(lambda: imbalance(workers) <= 1.2, "balance", BALANCING_SECONDS)
    seconds = now() - began
    await workers.sleep(BALANCING_SECONDS - seconds)
    rested, after = now(), imbalance(workers)
    await workers.sleep(REST_SECONDS)
    workers.journals.read()
    times = [next_.begin for _, _, next_ in workers.journals.changes(began)]
    largest = max(sum(0 <= other - each < 3 for other in times) for each in times)
    late = sum(each > rested for each in times)
    figures = [
        f"imbalance {before:.2f}, at most 1.2 after {seconds:.0f} s, {after:.2f} after a minute",
        f"{len(times)} moves, at most {largest} in a round, {late} in the next {REST_SECONDS} s",
    ]
    is_wrong = after > 1.2 or largest > 0.09 * PARTITIONS or late > 2
    return figures, [*workers.journals.overlaps(), *(["a limit is exceeded"] if is_wrong else [])]
