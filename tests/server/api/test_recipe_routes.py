"""The routes with which other languages edit items and timers, use rate limits and delete keys."""

import time
from itertools import cycle
from types import SimpleNamespace

from msgspec.structs import replace
from twisted.internet.defer import Deferred

from tests.support.commands import put
from tests.support.http import SiteTestCase
from uring.core.engine import request_lock
from uring.core.engine.requests import read
from uring.core.keyspace.ranges import prefix_range
from uring.core.keyspace.state_machine import StateMachine
from uring.core.recipes.assignments import AssignmentKeys, Failure
from uring.core.recipes.items import encode_item
from uring.core.recipes.jobs.timers import ClaimInfo, Record, TimerKeys
from uring.core.recipes.partitions import PartitionKeys, partition_number
from uring.core.recipes.rate_limits import State
from uring.errors import NoLeader, Overloaded
from uring.request_handlers import item_listing, prefix_deletion
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.timers import setting
from uring.request_handlers.timers.store import EngineStore
from uring.server.api.rest import rate_limits

MAIL = TimerKeys("mail")


class RouteTestCase(SiteTestCase):
    async def post(self, path, headers=(), /, **fields):
        response = await self.request("POST", path, fields, **dict(headers))
        return response.code, response.json()

    def stored(self, prefix=""):
        (found,) = self.successResultOf(read(self.engine, prefix_range(prefix)))
        return {each.key.decode(): each.value for each in found.items}


class ItemTests(RouteTestCase):
    async def test_an_item_changes_only_with_its_data(self):
        keys, changes = AssignmentKeys("bots"), []
        for data in ({"a": 1, "b": 2}, {"b": 2, "a": 1}, None):
            self.engine.submit([put(keys.error("a/é"), "{}")], list)
            _, reply = await self.post("/assignments/bots/add", item="a/é", data=data)
            changes.append(reply["changed"])
        self.assertEqual(changes, [True, False, True])
        self.assertEqual(self.stored(), {keys.item("a/é"): b'{"data":null}'})
        codes = [(await self.post("/assignments/bots/remove", item="a/é"))[0] for _ in range(2)]
        self.assertEqual((codes, self.stored()), ([200, 404], {}))

    async def test_an_items_owner_is_found_without_the_owners_of_other_partitions(self):
        await self.post("/assignments/bots/add", item="acme")
        keys = PartitionKeys(AssignmentKeys("bots").partitions)
        self.engine.submit([put(keys.count, "64")], list)
        for worker in (1, 2):
            self.engine.submit([put(f"{keys.workers}{worker}", f'{{"name":"w{worker}"}}')], list)
        part = partition_number("acme", 64)
        read_keys, query = [], StateMachine.query

        def counting(machine, state, asked):
            read_keys.extend((result := query(machine, state, asked)).items)
            return result

        self.patch(StateMachine, "query", counting)
        for count in (64, 4):  # the owners have not yet split their partitions after a resize
            owners = {keys.owner(2 if it == part % count else 1, it) for it in range(count)}
            self.engine.submit([put(key, f'{{"count":{count}}}') for key in owners], list)
            read_keys.clear()
            found = (await self.request("GET", "/assignments/bots/owner?item=acme")).json()
            self.assertEqual((found["state"], found["owner"]["name"]), ("served", "w2"))
            self.assertEqual((found["partition"], len(read_keys) < 10), (part, True))
            await self.request("DELETE", f"/kv?prefix={keys.owners}")

    async def test_what_python_refuses_is_refused(self):
        for name, fields in (
            ("bots", {"item": ""}),
            ("bots", {"item": "é" * 600}),
            ("bots", {"item": "a", "data": "x" * 70_000}),
            ("bots", {"item": "a", "date": 1}),
            ("b" * 201, {"item": "a"}),
        ):
            self.assertEqual((await self.post(f"/assignments/{name}/add", **fields))[0], 400)
        self.assertEqual(self.stored(), {})


class ListingTests(RouteTestCase):
    keys = AssignmentKeys("bots")

    def add(self, names, data=None, error=None):
        for name in names:
            self.engine.submit([put(self.keys.item(name), encode_item(data))], list)
            if error:
                self.engine.submit([put(self.keys.error(name), Failure(error).encode())], list)

    async def pages(self, query):
        found, cursor = [], ""
        while cursor is not None:
            response = await self.request("GET", f"/assignments/bots/list?{query}&cursor={cursor}")
            found.append(response.json()["items"])
            cursor = response.json()["cursor"]
        return found

    async def names(self, query):
        return sorted(item["name"] for page in await self.pages(query) for item in page)

    async def test_the_pages_have_each_matching_item_once(self):
        self.assertEqual(await self.pages(""), [[]])
        self.add(["a/1", "a/2", "b"])
        self.add(["a/é", "c"], error="OSError")
        self.engine.submit([put(self.keys.items + "stray", "")], list)
        self.engine.submit([put(self.keys.error("gone"), Failure("E").encode())], list)
        self.assertEqual(await self.names("limit=2"), ["a/1", "a/2", "a/é", "b", "c"])
        self.assertEqual(await self.names("limit=1&prefix=a/"), ["a/1", "a/2", "a/é"])
        self.assertEqual(await self.names("limit=1&failing=true"), ["a/é", "c"])

    async def test_an_item_is_listed_as_it_is_shown_alone(self):
        self.add("abcd", {"plan": 1}, "OSError")
        keys = PartitionKeys(self.keys.partitions)
        self.engine.submit([put(keys.count, "2"), put(f"{keys.workers}1", '{"name":"w"}')], list)
        self.engine.submit([put(keys.owner(1, 0), '{"count":2}')], list)
        (page,) = await self.pages("")
        self.assertEqual({each["state"] for each in page}, {"served", "unserved"})
        for item in page:
            alone = await self.request("GET", f"/assignments/bots/owner?item={item['name']}")
            self.assertEqual(item, alone.json())

    async def test_large_failing_items_are_spread_over_pages(self):
        self.patch(item_listing, "PAGE_BYTES", 150)
        self.add("abcde", "x" * 100, "OSError")
        self.assertEqual([len(each) for each in await self.pages("failing=true")], [2, 2, 1])
        self.assertEqual(await self.names("failing=true"), [*"abcde"])


class TimerTests(RouteTestCase):
    async def setUp(self):
        await super().setUp()
        self.patch(setting, "time", SimpleNamespace(time=lambda: 1000.0))

    async def set(self, headers=(), /, **fields):
        return await self.post("/timers/mail/set", headers, timer="a", **fields)

    def record(self):
        return Record.decode(self.stored()[MAIL.timer + "a"])

    async def test_a_fenced_set_that_conflicts_with_another_is_tried_again(self):
        get, reads = EngineStore.get, []

        async def get_and_interfere(store, keys):
            reads.append(await get(store, keys))
            if len(reads) == 1:
                self.engine.submit([put(MAIL.timer + "a", "damaged")], list)
            return reads[-1]

        self.patch(EngineStore, "get", get_and_interfere)
        fence = [{"key": "leader", "target": "created", "to": 0}]
        reply = await self.set({"Idempotency-Key": "k"}, after=60, compare=fence)
        self.assertEqual((reply[0], self.record().due, len(reads)), (200, 1_060_000, 2))

    async def test_a_time_can_be_a_delay_a_date_or_a_number(self):
        for fields in ({"after": 60}, {"at": "1970-01-01T01:17:40+01:00"}, {"at": 1060}):
            self.assertEqual(await self.set(**fields), (200, {"name": "a", "due": 1060}))
        self.assertEqual(list(self.stored()), [MAIL.due_key("a", 1_060_000), MAIL.timer + "a"])

    async def test_replace_decides_about_an_existing_timer(self):
        await self.set(after=60)
        dues = [
            (await self.set(after=5, replace=it))[1]["due"]
            for it in (False, "unless_waiting", True)
        ]
        self.assertEqual(dues, [1060, 1060, 1005])

    async def test_a_running_timer_is_replaced_without_an_entry_in_the_index(self):
        await self.set(after=0)
        claim = ClaimInfo(self.record().id, 1, "web", 0).encode()
        await EngineStore(self.engine).commit(
            {}, {MAIL.run + "a": claim, MAIL.due_key("a", 1_000_000): None}
        )
        self.assertEqual((await self.set(after=5, replace="unless_waiting"))[1]["due"], 1005)
        self.assertEqual(self.stored(MAIL.due), {})

    async def test_a_timer_that_changes_meanwhile_keeps_no_stale_index_entry(self):
        await self.set(after=60)
        old, commit = self.record(), EngineStore.commit

        async def overtaken(store, expected, changes):
            interference.restore()
            await commit(store, {}, MAIL.changes("a", old, replace(old, start=7)))
            return await commit(store, expected, changes)

        interference = self.patch(EngineStore, "commit", overtaken)
        await self.set(after=5)
        self.assertEqual(list(self.stored(MAIL.due)), [MAIL.due_key("a", 1_005_000)])

    def test_all_sets_of_a_burst_succeed_although_two_nodes_compete(self):
        self.engine.holding = True
        nodes = Guard(self.engine), Guard(self.engine)
        nodes[1].locks = {}
        tasks = (setting.SetTimer("mail", setting.NewTimer("a", after=it)) for it in range(60))
        running = [
            Deferred.fromCoroutine(task.run(node))
            for task, node in zip(tasks, cycle(nodes), strict=False)
        ]
        applied = self.engine.applied
        while self.engine.held:
            self.engine.release()
        self.assertEqual({self.successResultOf(each)[0] for each in running}, {200})
        self.assertLessEqual(self.engine.applied - applied, 2 * len(running))
        self.assertEqual([each.locks for each in nodes], [{}, {}])

    def test_a_long_queue_of_sets_fails_cleanly_when_the_leader_is_lost(self):
        self.engine.holding = True
        self.patch(request_lock, "WAITING_MAX", 400)
        task = setting.SetTimer("mail", setting.NewTimer("a", after=1))
        *running, refused = [Deferred.fromCoroutine(task.run(self.engine)) for _ in range(402)]
        self.failureResultOf(refused, Overloaded)
        self.engine.error = NoLeader("none")
        self.engine.release()
        for each in running:
            self.failureResultOf(each, NoLeader)

    async def test_what_python_refuses_is_refused(self):
        for fields in (
            {},
            {"after": 1, "every": 1},
            {"after": -1},
            {"at": "2030-01-01T00:00:00"},
            {"at": time.time() * 1000},
            {"cron": "*/90 * * * *"},
            {"cron": "@daily", "zone": "Mars/Olympus"},
            {"after": 1, "replace": "no"},
            {"after": 1, "concurrency_key": ""},
        ):
            self.assertEqual((await self.set(**fields))[0], 400, fields)
        for name in ("a%2Fb", "a%0Ab"):
            self.assertEqual((await self.post(f"/timers/{name}/set", timer="a", after=1))[0], 400)
        self.assertEqual(self.stored(), {})


class RateLimitTests(RouteTestCase):
    async def setUp(self):
        await super().setUp()
        self.patch(rate_limits, "time", SimpleNamespace(time=lambda: 1e9 + self.clock.seconds()))

    async def test_a_python_callers_pause_holds_by_the_wall_clock(self):
        self.engine.submit([put("rate-limits/api/v1", State(paused_until=1e9 + 7).encode())], list)
        self.assertEqual((await self.acquire()).json()["retry_in"], 7)

    async def test_a_pause_delays_callers_and_is_never_shortened(self):
        for seconds, code in ((7, 200), (2, 200), (-1, 400)):
            self.assertEqual(
                (await self.post("/rate-limits/api%2Fv1/pause", seconds=seconds))[0], code
            )
        self.assertEqual((await self.acquire()).json()["retry_in"], 7)
        self.clock.advance(7)
        self.assertEqual((await self.acquire()).code, 200)

    async def acquire(self, **fields):
        return await self.request("POST", "/rate-limits/api%2Fv1/acquire", {"rate": 2, **fields})

    async def test_a_call_beyond_the_burst_is_told_when_to_retry(self):
        responses = [await self.acquire(burst=3, cost=cost) for cost in (2, 1, 1)]
        self.assertEqual([each.code for each in responses], [200, 200, 429])
        refusal = responses[-1]
        self.assertEqual((refusal.json()["retry_in"], refusal.headers["retry-after"]), (0.5, "1"))
        self.assertEqual(list(self.stored()), ["rate-limits/api/v1"])
        self.clock.advance(0.5)
        self.assertEqual((await self.acquire(burst=3)).code, 200)

    async def test_invalid_numbers_are_refused(self):
        for fields in ({"rate": 0}, {"per": 0}, {"burst": 0}, {"cost": 2}, {"wait": 61}):
            self.assertEqual((await self.acquire(**fields)).code, 400, fields)


class PrefixTests(RouteTestCase):
    async def setUp(self):
        await super().setUp()
        self.engine.submit([put(key, "") for key in ("a", "a/1", "a/2", "a/3", "a0")], list)

    async def delete(self, query, **headers):
        response = await self.request("DELETE", f"/kv{query}", **headers)
        return response.json() if response.code == 200 else response.code

    async def test_only_the_keys_with_the_prefix_are_deleted(self):
        self.assertEqual(await self.delete("?prefix=a/"), {"deleted": 3, "more": False})
        self.assertEqual(list(self.stored()), ["a", "a0"])

    async def test_an_empty_prefix_or_an_unknown_parameter_is_refused(self):
        for query in (
            "",
            "?prefix=",
            "?prefix=&limit=1",
            "?prefix=a&prefix=b",
            "?prefix=a&dry_run=1",
        ):
            self.assertEqual(await self.delete(query), 400, query)
        self.assertEqual(len(self.stored()), 5)

    async def test_too_many_keys_are_deleted_only_in_explicit_steps(self):
        self.patch(prefix_deletion, "DELETED_KEYS_MAX", 2)
        self.assertEqual(await self.delete("?prefix=a/"), 413)
        self.assertEqual(await self.delete("?prefix=a/&limit=2"), {"deleted": 2, "more": True})
        self.assertEqual(await self.delete("?prefix=a/&limit=2"), {"deleted": 1, "more": False})
