"""Without other faults: idle items, new items, a new worker, and killed workers."""

from collections import Counter
from functools import partial

from tests.long.assignments.items import WORKERS, Items
from tests.long.partitions.journal import now
from tests.long.partitions.workers import PATIENCE_SECONDS
from tests.long.runner import spread
from tests.support.waiting import until
from uring.core.recipes import assignments, partitions

IDLE_SECONDS, NEW_ITEMS = 5, 100
NEW_ITEM_SECONDS, TAKEOVER_SECONDS = 0.2, 1.0
SHARE_TOLERANCE = 1.25


async def measure(workers, asked):
    items = Items(workers)
    async with items.client:
        await items.begin(asked.items)
        results = [await idle(items), await add_items(items), await add_worker(items)]
        results.append(await kill_workers(items, asked.kills))
    wrong = [f"outside the limit: {figure}" for figure, is_fine in results if not is_fine]
    return [figure for figure, _ in results], wrong + items.journals.violations()


async def idle(items):
    async def counters():
        requests = sum((Counter(each["requests"]) for each in await items.states()), Counter())
        return requests, (await items.client.page("none")).revision

    await items.workers.sleep(3)  # each worker reports once that it has its partitions
    requests_before, revision_before = await counters()
    await items.workers.sleep(IDLE_SECONDS)
    requests, revision = await counters()
    requests, writes = requests - requests_before, revision - revision_before
    figure = f"{IDLE_SECONDS} idle seconds: {writes} writes, requests {dict(requests)}"
    return figure, not writes and requests.keys() == {"KeepAlive"}


async def add_items(items):
    times, journals = [], items.journals
    for number in range(len(items.expected), len(items.expected) + NEW_ITEMS):
        began = now()
        await items.change(str(number), 0)
        await until(partial(is_served, journals, number), "a new item", PATIENCE_SECONDS)
        times.append(journals.owners[number].begin - began)
    figure = f"{NEW_ITEMS} new items are served after {spread(times)}"
    return figure, max(times) <= NEW_ITEM_SECONDS


def is_served(journals, number):
    journals.read()
    return number in journals.owners


async def add_worker(items):
    began, name = now(), await items.start_worker()
    await items.until_served(is_balanced=True)
    moves = Counter(after.worker for _, _, after in items.journals.changes(began))
    share = len(items.expected) / (WORKERS + 1)
    await items.workers.stop(name)
    await items.until_served(is_balanced=True)
    figure = f"a new worker restarts {moves.total()} items; its share is {share:.0f}"
    return figure, moves.keys() == {name} and moves.total() <= SHARE_TOLERANCE * share


async def kill_workers(items, kills):
    workers, times, sizes = items.workers, [], []
    notes = partitions.PartitionKeys(assignments.AssignmentKeys("bots").partitions).notes
    for _ in range(kills):
        # Each kill counts as a single crash.  The keeper would contain crashes in such a quick row.
        await items.client.delete(f"{notes}crashes")
        await workers.sleep(2)
        victim = next(iter(workers.pids))
        lost, killed_at = items.journals.owned_by(victim), now()
        workers.kill(victim)
        await items.until_served()
        times.append(workers.last_begin(lost) - killed_at)
        sizes.append(len(lost))
        await items.start_worker()
        await items.until_served(is_balanced=True)
    figure = (
        f"{kills} kills: {min(sizes)} to {max(sizes)} items are served again after {spread(times)}"
    )
    return figure, max(times) <= TAKEOVER_SECONDS
