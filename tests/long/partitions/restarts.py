"""Checks that restarts move no partition, and that other workers are not interrupted."""

from functools import partial

from tests.long.partitions.journal import now, percentile
from tests.long.partitions.worker import Options
from tests.support.waiting import until

WORKERS, PARTITIONS = 16, 1024
OPTIONS = Options([], "", PARTITIONS, 10.0, is_named=True)


async def restart(workers, asked):
    """Restart all workers, one by one."""
    names = [f"w{number}" for number in range(WORKERS)]
    await workers.begin(names)
    began = now()
    for name in names:
        own, stopped_at = workers.journals.owned_by(f"{name}-0"), now()
        await workers.stop(name)
        await workers.start(name)
        await until(partial(workers.are_served_since, own, stopped_at), name, interval=0.01)
    changes = list(workers.journals.changes(began))
    moved = sum(before.worker != after.worker for _, before, after in changes)
    silences = [after.begin - before.end for _, before, after in changes]
    return [
        f"{WORKERS} named workers restarted, {PARTITIONS} partitions: {moved} moved; without an "
        f"owner for {percentile(silences, 0.5) * 1000:.0f} ms in the median, "
        f"{max(silences) * 1000:.0f} ms at most"
    ], [f"{moved} partitions moved"] if moved else []


async def join(workers, asked):
    """Let another worker join and leave, ``--joins`` times."""
    await workers.begin([f"w{number}" for number in range(WORKERS)])
    began = now()
    for number in range(asked.joins):
        await workers.start(f"guest{number}", is_named=False)
        await workers.until_settled()
        await workers.stop(f"guest{number}")
        await workers.until_settled()
    changes = list(workers.journals.changes(began))
    interrupted = sum(before.worker == after.worker for _, before, after in changes)
    fewest = 2 * asked.joins * (PARTITIONS // (WORKERS + 1))
    return [
        f"another worker joined and left {asked.joins} times: {len(changes)} moves "
        f"(at least {fewest} are necessary), {interrupted} other partitions interrupted"
    ], [f"{interrupted} interrupted"] if interrupted or len(changes) > fewest else []
