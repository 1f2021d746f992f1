"""The requests of the metrics, the doctor and the dashboard cost no more in a larger store."""

from attrs import define

from tests.selection import slow
from tests.server.api.job_support import JobsTestCase
from tests.support.commands import put
from tests.support.fake_engine import FakeEngine
from tests.support.job_keys import timer_keys
from tests.support.memory_state import MemoryState
from uring.core.engine.requests import write
from uring.core.keyspace import leases, paging
from uring.core.keyspace.commands import Compact, Grant
from uring.core.keyspace.queries import answer
from uring.core.recipes.locks import lock_key
from uring.request_handlers import lock_admin, named_sets

STEP = 20
"""Stands for each limit, so that a few dozen keys make a large store."""
POLLED = (
    *("/status", "/metrics", "/readyz", "/cluster", "/cluster/findings", "/cluster/timeline"),
    *("/jobs", "/schedules", "/partitions", "/rings", "/routers", "/locks", "/lease?limit=10"),
    *("/timers/mail", "/timers/mail/list?limit=10", "/assignments/feeds"),
    *(f"/kv?delimiter=/&limit=10&prefix={each}" for each in ("", "customer/", "timers/")),
)


@define
class CountingState(MemoryState):
    records_read: int = 0

    def get(self, key):
        self.records_read += 1
        return MemoryState.get(self, key)

    def iterate_keys(self, *bounds):
        for key in MemoryState.iterate_keys(self, *bounds):
            self.records_read += 1
            yield key


class LargeStoreTests(JobsTestCase):
    async def setUp(self):
        await super().setUp()
        self.state = self.engine.state = CountingState()
        self.cursors = paging.Cursors()
        self.patch(FakeEngine, "_answer", self.answer_as_a_node)
        self.patch(paging, "KEPT_COUNT_MIN", 1)
        for name in "COUNT_STEP", "NAMES_MAX", "NAMES_PER_READ":
            self.patch(named_sets, name, STEP)
        for module in leases, lock_admin:
            self.patch(module, "LEASES_SHOWN", STEP)
        self.patch(lock_admin, "LEASED_KEYS", STEP)
        await self.add_timers([0])
        await self.add_items([0])

    def answer_as_a_node(self, queries, done, check):
        done(answer(self.state, queries, self.cursors))

    async def records_read(self):
        found = {}
        for path in POLLED:
            self.cursors.clear()  # as after a restart
            self.state.records_read = 0
            self.assertEqual((await self.request("GET", path)).code, 200, path)
            found[path] = self.state.records_read
        return found

    async def assert_bounded(self, add):
        await add(range(100, 100 + 2 * STEP))
        before = await self.records_read()
        await add(range(200, 200 + 2 * STEP))
        self.assertEqual(await self.records_read(), before)

    async def add_timers(self, numbers, due=600, **fields):
        timers = (timer_keys("mail", str(number), due, **fields) for number in numbers)
        await self.store({key: value for each in timers for key, value in each.items()})

    async def add_items(self, numbers):
        await self.store({f"assignments/feeds/items/0/{number}": "" for number in numbers})

    @slow
    async def test_more_keys_cost_nothing_even_if_one_resembles_a_lock(self):
        (lease,) = await write(self.engine, Grant(60_000, id=7))
        await self.store({"customer/7": "data"}, lease.id)
        for name in "{}", "customer/{}", "customer/{}/name", "timers/{}":
            await self.assert_bounded(
                lambda it, name=name: self.store({name.format(n): "v" for n in it})
            )

    async def test_more_timers_cost_nothing(self):
        await self.assert_bounded(self.add_timers)

    @slow
    async def test_more_late_timers_cost_nothing(self):
        await self.assert_bounded(lambda numbers: self.add_timers(numbers, -600))

    async def test_more_items_cost_nothing(self):
        await self.assert_bounded(self.add_items)

    async def test_more_leases_cost_nothing(self):
        await self.assert_bounded(lambda it: write(self.engine, *(Grant(60_000) for _ in it)))

    async def test_a_page_of_locks_ends_after_many_keys_and_the_next_one_continues(self):
        first, second = await write(self.engine, Grant(60_000), Grant(60_000))
        await self.store({f"session/{number}/x": "" for number in range(STEP)}, first.id)
        await self.store({lock_key("a", second.id): ""}, second.id)
        page = await self.read("/locks")
        self.assertEqual(page["locks"], [])
        (lock,) = (await self.read(f"/locks?after={page['after']}"))["locks"]
        self.assertEqual(lock["name"], "a")

    async def waiting(self):
        found = await self.read("/timers/mail")
        return found["waiting"], found["counting"]

    async def test_a_huge_count_says_that_it_is_too_low_until_it_is_exact(self):
        await self.add_timers(range(1, 50))
        await self.assert_metrics(
            'timers_waiting{name="mail"} 20', 'timers_counting{name="mail"} 1'
        )
        await self.add_timers([50], due=60)
        self.assertEqual([await self.waiting() for _ in range(2)], [(41, True), (51, False)])

    async def test_a_count_becomes_exact_again_after_its_history_is_gone(self):
        await self.add_timers(range(1, 50))
        for _ in range(3):
            await self.waiting()
        await write(self.engine, put("a", ""), put("a", ""))
        await write(self.engine, Compact((await self.read("/kv?limit=1"))["revision"]))
        counts = [await self.waiting() for _ in range(3)]
        self.assertEqual(counts, [(20, True), (40, True), (50, False)])

    async def test_a_huge_count_of_items_or_keyed_timers_says_that_it_is_too_low(self):
        await self.add_items(range(1, 30))
        await self.add_timers(range(1, 30), concurrency_key="tenant")
        for path in "/assignments/feeds", "/timers/mail":
            self.assertEqual([(await self.read(path))["counting"] for _ in range(2)], [True, False])

    async def test_sets_behind_too_many_other_keys_are_reported_as_left_out(self):
        await self.store({f"timers/{number}": "" for number in range(STEP)})
        (omission,) = (await self.read("/jobs"))["left_out"]
        self.assertEqual((omission["kind"], omission["name"]), ("timers", None))
