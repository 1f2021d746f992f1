"""How long a key stays, and what the application can do with it."""

import asyncio
import gc
from contextlib import asynccontextmanager
from contextvars import ContextVar

from tests.integrations.asgi.support import NEVER, RouterTestCase, a_moment, body, eventually, start
from tests.selection import slow
from uring.client import LockLost
from uring.errors import Conflict, Unavailable


class OwnedTests(RouterTestCase):
    @slow
    async def test_the_lifespan_and_all_requests_share_one_owned(self):
        seen = []

        @self.view
        async def look(scope, receive, send):
            seen.append(scope["state"]["owned"])

        for worker in await self.pair():
            await worker.request("/rooms/k/look")
        owned = self.owned
        self.assertEqual(seen, [owned, owned])
        self.assertEqual((owned.key, owned.state, owned.is_held), ("k", "state of k", True))
        self.assertEqual(owned.token, (await self.record("k")).revision)

    @slow
    async def test_concurrent_first_requests_start_one_lifespan(self):
        workers = [await self.worker(name) for name in "abc"]
        requests = [each.request("/rooms/k") for each in workers * 10]
        self.assertEqual(len({(await each).text for each in requests}), 1)
        self.assertEqual(self.events, ["start k"])

    async def test_the_next_ownership_has_a_higher_token(self):
        worker = await self.worker(idle=0)
        first = await worker.app.claim("k")
        await self.released("k")
        self.assertFalse(first.is_held)
        self.assertGreater((await worker.app.claim("k")).token, first.token)

    async def test_a_lifespan_does_not_inherit_the_first_requests_variables(self):
        user = ContextVar("user", default=None)

        @asynccontextmanager
        async def lifespan(owned):
            yield user.get()

        worker = await self.worker(lifespan=lifespan)
        user.set("ann")
        self.assertIsNone((await worker.app.claim("k")).state)

    @slow
    async def test_claiming_an_owned_key_raises_conflict(self):
        for worker in await self.pair():
            with self.assertRaises(Conflict):
                await worker.app.claim("k")

    @slow
    async def test_one_of_several_concurrent_claims_succeeds(self):
        claims = [each.app.claim("new") for each in await self.pair() for _ in range(3)]
        outcomes = await asyncio.gather(*claims, return_exceptions=True)
        self.assertEqual(sorted(type(it).__name__ for it in outcomes), ["Conflict"] * 5 + ["Owned"])

    @slow
    async def test_a_full_or_stopping_worker_cannot_claim(self):
        full, stopping = await self.pair(max_keys=1)
        stopping.signal()
        for worker, text in ((full, "full"), (stopping, "stopping")):
            with self.assertRaises(Unavailable) as raised:
                await worker.app.claim("new")
            self.assertIn(text, str(raised.exception))

    @slow
    async def test_a_claim_normalizes_and_checks_its_key(self):
        worker = await self.worker(key="/rooms/{key:int}")
        self.assertEqual((await worker.app.claim("07")).key, "7")
        for key in ("", "x", None):
            with self.assertRaises(ValueError):
                await worker.app.claim(key)

    async def test_a_task_keeps_its_key_until_it_finishes(self):
        may_end = asyncio.Event()

        @self.view
        async def run(scope, receive, send):
            scope["state"]["owned"].spawn(may_end.wait())

        await (await self.worker(idle=0)).request("/rooms/k/run")
        await a_moment()
        self.assertEqual(self.events, ["start k"])
        may_end.set()
        await self.released("k")

    @slow
    async def test_a_lost_key_cancels_its_task_and_waits_for_its_cleanup(self):
        async def work():
            try:
                await asyncio.sleep(NEVER)
            finally:
                await a_moment()
                self.events.append("cleaned up")

        worker = await self.worker()
        owned = await worker.app.claim("k")
        task = owned.spawn(work())
        await self.revoke(worker)
        await eventually(lambda: "end k" in self.events)
        self.assertEqual(self.events, ["start k", "cleaned up", "end k"])
        self.assertTrue(task.cancelled())
        self.assertRaises(LockLost, owned.spawn, work())

    async def test_a_failing_task_is_logged_and_leaves_the_key(self):
        async def work():
            raise KeyError("planned")

        owned = await (await self.worker()).app.claim("k")
        owned.spawn(work())
        await eventually(lambda: "KeyError: 'planned'" in self.log)
        self.assertTrue(owned.is_held)

    async def test_spawn_refuses_a_function_and_another_thread(self):
        owned = await (await self.worker()).app.claim("k")
        self.assertRaises(TypeError, owned.spawn, a_moment)
        with self.assertRaises(RuntimeError):
            await asyncio.to_thread(owned.spawn, a_moment())


class StayTests(RouterTestCase):
    @slow
    async def test_a_key_that_was_never_accepted_is_released_immediately(self):
        @self.view
        async def refuse(scope, receive, send):
            if scope["type"] == "websocket":
                await send({"type": "websocket.close"})
            else:
                await send(start(int(scope["state"]["owned"].key)))
                await send(body())

        for worker in await self.pair():
            for status in ("307", "401", "404", "500"):
                await worker.request(f"/rooms/{status}/refuse")
                await self.released(status)
            await worker.request("/rooms/preflight", "OPTIONS")
            await worker.socket("/rooms/socket/refuse")
            await self.released("preflight")
            await self.released("socket")

    @slow
    async def test_an_accepted_key_stays_while_workers_come_and_go(self):
        first = await self.worker("a")
        await first.request("/rooms/request")
        socket = await first.open_socket("/rooms/socket")
        socket.say({"type": "websocket.disconnect", "code": 1000})
        second, third = await self.worker("b"), await self.worker("c")
        await second.shut_down()
        for key in ("request", "socket"):
            self.assertEqual((await third.request(f"/rooms/{key}")).text, "a")
        self.assertEqual(self.events, ["start request", "start socket"])

    async def test_an_open_socket_keeps_its_key_beyond_idle(self):
        worker = await self.worker(idle=0.01)
        socket = await worker.open_socket("/rooms/k")
        await a_moment()
        self.assertEqual(self.events, ["start k"])
        socket.say({"type": "websocket.disconnect", "code": 1000})
        await self.released("k")
        self.assertEqual(self.events, ["start k", "end k"])

    @slow
    async def test_full_workers_evict_nothing_and_answer_503(self):
        first, second = await self.pair(max_keys=5)
        responses = [await first.request(f"/rooms/{number}") for number in range(12)]
        self.assertEqual([each.status for each in responses], [200] * 9 + [503] * 3)
        self.assertNotExecuted(responses[-1], "full")
        self.assertEqual((await second.request("/rooms/k")).text, "a")
        self.assertIn("max_keys", first.notices)

    @slow
    async def test_a_flood_of_new_keys_never_exceeds_max_keys(self):
        _, second = await self.pair(max_keys=10)
        flood = [second.request(f"/rooms/{number}") for number in range(200)]
        self.assertEqual((await second.request("/rooms/k")).text, "a")
        self.assertEqual({(await each).status for each in flood}, {200, 503})
        self.assertEqual(len(self.events), 20)


class FailingLifespanTests(RouterTestCase):
    @slow
    async def test_a_lifespan_that_fails_to_start_gives_503_and_releases_the_key(self):
        @asynccontextmanager
        async def lifespan(owned):
            yield {"k": 1}[owned.key]

        workers = await self.pair(lifespan=lifespan)
        for worker in workers:
            self.assertNotExecuted(await worker.request("/rooms/bad"), "lifespan")
            await self.released("bad")
        self.assertEqual(self.calls, [])
        self.assertIn("KeyError: 'bad'", self.log)
        self.assertIn("failing lifespan", "".join(each.notices for each in workers))
        self.assertTrue(self.owned.is_held)

    @slow
    async def test_a_lifespan_that_starts_too_slowly_is_cancelled(self):
        @asynccontextmanager
        async def lifespan(owned):
            yield await asyncio.sleep(NEVER)

        worker = await self.worker(lifespan=lifespan, timeout=1)
        self.assertNotExecuted(await worker.request("/rooms/k"))
        await eventually(lambda: "has not started within 1 s" in worker.notices)
        await self.released("k")

    async def test_a_lifespan_that_fails_to_end_is_logged_and_releases_the_key(self):
        @asynccontextmanager
        async def lifespan(owned):
            yield
            raise KeyError("planned")

        await (await self.worker(lifespan=lifespan, idle=0)).request("/rooms/k")
        await self.released("k")
        self.assertIn("KeyError: 'planned'", self.log)

    @slow
    async def test_a_lifespan_that_hangs_at_its_end_keeps_the_key_and_is_reported(self):
        may_end = asyncio.Event()

        @asynccontextmanager
        async def lifespan(owned):
            self.events.append(owned.key)
            yield
            await may_end.wait()

        owner = await self.worker("a", lifespan=lifespan, idle=0, timeout=1)
        await eventually(lambda: self.is_served(owner))
        other = await self.worker("b", timeout=1)
        self.assertNotExecuted(await other.request("/rooms/k"))
        await eventually(lambda: "hanging lifespan" in owner.notices)
        self.assertEqual(self.events, ["k"])
        may_end.set()
        await self.released("k")
        self.assertEqual(owner.notices, "")

    async def is_served(self, worker):
        await worker.request("/rooms/k")
        return self.events

    @slow
    async def test_a_forwarded_request_can_finish_in_the_first_step_of_an_eager_task(self):
        asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        _, entry = await self.pair()
        self.assertEqual((await entry.request("/rooms/k")).text, "a")
        gc.collect()  # a task's exception is logged when the task is freed
        self.assertEqual(self.log, "")

    @slow
    async def test_a_key_cannot_forge_a_line_of_the_log_through_an_exception(self):
        @asynccontextmanager
        async def lifespan(owned):
            if owned.key.endswith("!"):
                raise LookupError(f"there is no room {owned.key}")
            yield

        @self.view
        async def fail(scope, receive, send):
            raise LookupError(f"there is no room {scope['state']['owned'].key}")

        key = "x\x1b[2J\nforged"
        owner, entry = await self.pair(lifespan=lifespan)
        self.assertNotExecuted(await owner.request(f"/rooms/{key}!"))
        await owner.app.claim(key)
        with self.assertRaises(RuntimeError) as raised:
            await entry.request(f"/rooms/{key}/fail")
        self.assertEqual(self.log.count("Traceback"), 2)
        for text in (self.log, owner.notices + entry.notices, str(raised.exception)):
            self.assertIn(r"there is no room x\x1b[2J\nforged", text)
            self.assertNotIn("\x1b", text)
            self.assertNotIn("\nforged", text)
