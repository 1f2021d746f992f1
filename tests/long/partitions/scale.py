"""Measures how fast many workers with many partitions settle after a change."""

from tests.long.partitions.journal import now
from tests.long.partitions.worker import Options

PROCESSES, MEMBERS, PARTITIONS = 8, 25, 10_000
OPTIONS = Options([], "", PARTITIONS, 30.0, members=MEMBERS)
LIMIT_SECONDS = 2.0


async def measure(workers, asked):
    """Start another worker and kill it, ``--joins`` times."""
    begin = now()
    await workers.begin([f"p{number}" for number in range(PROCESSES)])
    figures = [f"{PROCESSES * MEMBERS} workers have started within {now() - begin:.1f} s"]
    wrong = []
    times: dict[str, list[float]] = {"join": [], "death": []}
    moves: dict[str, set[int]] = {"join": set(), "death": set()}
    for number in range(asked.joins):
        for kind in times:
            before, begin = dict(workers.journals.owners), now()
            if kind == "join":
                # The same program would be on probation after its second death.
                await workers.start(f"guest{number}", members=1, argument=str(number))
            else:
                workers.kill(f"guest{number}")
            await workers.until_settled()
            owners = workers.journals.owners
            moved = [each for each in before if owners[each] is not before[each]]
            times[kind].append(workers.last_begin(moved) - begin)
            moves[kind].add(len(moved))
    for kind, found in times.items():
        counts = " or ".join(map(str, sorted(moves[kind])))
        figures.append(f"{asked.joins} times a {kind}: at most {max(found):.2f} s, {counts} moved")
        if max(found) > LIMIT_SECONDS or not moves[kind] <= {49, 50}:
            wrong.append(figures[-1])
    return figures, wrong
