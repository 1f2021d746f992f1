"""A partition that ends each of its workers, and a worker that keeps crashing."""

import os
import sys

from twisted.internet.utils import getProcessOutputAndValue

from tests.long.partitions.journal import now
from tests.long.partitions.worker import Options

PARTITIONS, BAD = 64, 17
OPTIONS = Options([], "", PARTITIONS, 10.0)
BAD_OPTIONS = Options([], "", PARTITIONS, 10.0, bad=BAD)
RESTART_SECONDS = 1.0
STARTS = 15


async def supervise(workers, seconds):
    """Start each worker again that ends; return the times of the ends."""
    crashes, starts, until = [], {}, now() + seconds
    while now() < until or starts:
        for name, pid in list(workers.pids.items()):
            if not os.path.exists(f"/proc/{pid}"):
                del workers.pids[name]
                crashes.append(now())
                starts[f"{name}+"] = now() + RESTART_SECONDS
        for name in [name for name, due in starts.items() if due <= now()]:
            del starts[name]
            await workers.start(name)
        await workers.sleep(0.02)
    return crashes


async def bad_partition(workers, asked):
    await workers.begin([])
    for name in "abc":
        await workers.start(name)
    began = now()
    first = await supervise(workers, 60)
    workers.journals.read()
    running, settled = {f"{name}-0" for name in workers.pids}, now()
    served = {part for part, each in workers.journals.owners.items() if each.worker in running}
    words = ["-m", "uring", "-e", workers.endpoints[0], "doctor"]
    doctor = getProcessOutputAndValue(sys.executable, words, os.environ, reactor=workers.reactor)
    retries = await supervise(workers, 60)
    workers.journals.read()
    needless = [
        part
        for part, _, next_ in workers.journals.changes(settled)
        if part != BAD and not any(-1 < next_.begin - each < 10 for each in first + retries)
    ]
    is_named = f"partition {BAD} is set aside".encode() in (await doctor)[0]
    figures = [
        f"crashes after {', '.join(f'{each - began:.1f}' for each in first + retries)} s",
        f"after 60 s, {len(served - {BAD})} other partitions are served",
    ]
    checks = {
        "more than 8 crashes in 60 s": len(first) > 8,
        "other partitions are not served": len(served - {BAD}) != PARTITIONS - 1,
        f"interrupted without a retry: {needless}": needless,
        "the doctor does not name the partition": not is_named,
    }
    return figures, [*workers.journals.overlaps(), *(text for text, it in checks.items() if it)]


async def crashing_worker(workers, asked):
    """Kill a named worker every two seconds."""
    await workers.begin(["a", "b", "c"])
    starts = []
    for _ in range(STARTS):
        starts.append(now())
        await workers.start("crashing", is_named=True)
        await workers.sleep(2)
        workers.kill("crashing")
    workers.journals.read()
    ends = [it.end for _, it, _ in workers.journals.changes(starts[0]) if it.worker != "crashing-0"]
    late = sum(each > starts[2] for each in ends)
    figures = [
        f"{STARTS} starts: {len(ends)} interruptions, {late} of them from the third start on"
    ]
    return figures, ["healthy workers were interrupted"] if late else []
