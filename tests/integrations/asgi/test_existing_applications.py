"""Releasing keys, state in globals, strangers' requests, and a program's own requests."""

import asyncio
import sqlite3
from contextlib import asynccontextmanager, closing
from unittest.mock import Mock

import httpx
from fastapi import FastAPI, Request
from twisted.trial.unittest import SynchronousTestCase

from tests.integrations.asgi.fakes import http_scope
from tests.integrations.asgi.ring_support import RingRouterTestCase
from tests.integrations.asgi.support import Conversation, RouterTestCase, body, eventually, start
from tests.selection import slow
from uring.client.problems import _Board
from uring.client.routers import capacity
from uring.core.recipes.problems import PREFIX
from uring.integrations.asgi import Owned, router

LOAD = """\
INSERT INTO chats (key, token) VALUES (:key, :token) ON CONFLICT (key)
DO UPDATE SET token = :token WHERE chats.token <= :token RETURNING state;
"""
SAVE = """\
UPDATE chats SET state = :state WHERE key = :key AND token = :token;
"""


class Cases:
    async def stall(self, server, key):
        """Begin a request whose body never arrives."""

        @self.view
        async def upload(scope, receive, send):
            is_waiting.set()
            await receive()

        is_waiting = asyncio.Event()
        self.patch(capacity, "STALLED_SECONDS", 0)
        headers = [(b"content-length", b"9")]
        scope = http_scope("POST", path=f"/rooms/{key}/upload", headers=headers)
        request = Conversation(server.app, scope)
        await is_waiting.wait()
        return request

    async def test_an_unfinished_request_makes_room_for_a_user(self):
        worker = await self.worker(max_keys=1)
        stranger = await self.stall(worker, "x")
        self.assertEqual((await worker.request("/rooms/y")).status, 200)
        self.assertEqual((await stranger).status, 502)
        self.assertEqual(self.events, ["start x", "end x", "start y"])

    async def test_a_release_ends_only_its_own_ownership(self):
        @self.view
        async def release(scope, receive, send):
            seen.append(scope["state"]["owned"])
            seen[0].release()
            await send(start())
            await send(body())

        seen = []
        worker = await self.worker()
        for _ in range(3):
            await worker.request("/rooms/k/release")
        self.assertEqual(self.events, ["start k", "end k", "start k"])


class RingRouterTests(Cases, RingRouterTestCase):
    pass


class RouterTests(Cases, RouterTestCase):
    @slow
    async def test_a_full_entry_asks_another_worker_to_make_room(self):
        entry, _ = await self.pair(max_keys=1)
        stranger = await self.stall(entry, "x")
        self.assertEqual((await entry.request("/rooms/y")).text, "b")
        self.assertEqual((await stranger).status, 502)

    async def test_a_synchronous_view_can_release_its_key(self):
        api = FastAPI()

        @api.get("/rooms/{key}")
        def release(request: Request):
            request.state.owned.release()

        await (await self.worker(app=api)).request("/rooms/k")
        await self.released("k")

    async def test_a_released_key_can_be_claimed_immediately(self):
        worker = await self.worker()
        first = await worker.app.claim("k")
        first.release()
        self.assertGreater((await worker.app.claim("k")).token, first.token)


class ClosedLoopTests(SynchronousTestCase):
    def test_a_release_after_the_servers_end_does_nothing(self):
        async def create():
            return Owned(Mock())

        self.assertIsNone(asyncio.run(create()).release())


class StayTests(RouterTestCase):
    async def kept_statuses(self, **options):
        @self.view
        async def respond(scope, receive, send):
            seen.append(scope["state"]["owned"])
            await send(start(int(seen[-1].key)))
            await send(body())

        seen = []
        self.patch(router, "IDLE_SECONDS", 0)
        worker = await self.worker(**options)
        for status in (200, 303, 401):
            await worker.request(f"/rooms/{status}/respond")
        await self.released("401")
        return [each.key for each in seen if each.is_held]

    async def test_without_lifespan_and_idle_accepted_and_redirected_keys_stay(self):
        self.assertEqual(await self.kept_statuses(lifespan=None), ["200", "303"])

    @slow
    async def test_keys_with_a_lifespan_end(self):
        self.assertEqual(await self.kept_statuses(), [])

    async def test_keys_with_idle_end(self):
        self.assertEqual(await self.kept_statuses(lifespan=None, idle=0), [])


class DoctorTests(RouterTestCase):
    @asynccontextmanager
    async def lifespan(self, owned):
        yield {"known": 1}[owned.key]
        raise OSError("cannot save")

    async def problems(self):
        return [each.value async for each in self.client.keys(PREFIX)]

    @slow
    async def test_the_doctor_learns_only_of_the_third_failure_for_strangers(self):
        worker = await self.worker()
        for _ in range(2):
            await worker.request("/rooms/known", "OPTIONS")
            await worker.request("/rooms/unknown")
            self.assertIn("failing lifespan", worker.notices)
            self.assertEqual(_Board.of(worker.app._context).reports, [])
            await worker.request("/rooms/unknown")
            await eventually(self.problems)
            worker.app._worker().owners.table.shared.failing.resolve()

    async def test_the_doctor_learns_of_the_first_accepted_key_that_is_not_saved(self):
        await (await self.worker(idle=0)).request("/rooms/known")
        self.assertIn("cannot save", str(await eventually(self.problems)))


class GuideTests(RouterTestCase):
    def api(self, name):
        @asynccontextmanager
        async def lifespan(app):
            yield {"pool": name}

        api = FastAPI(lifespan=lifespan)

        @api.get("/{path:path}")
        async def look(request: Request):
            return request.state.pool

        return api

    @slow
    async def test_a_jobs_request_gets_the_lifespan_state_of_the_worker_that_runs_it(self):
        async def job(run):
            transport = httpx.ASGITransport(worker.app)
            async with httpx.AsyncClient(transport=transport, base_url="http://app") as http:
                seen.extend([(await http.get(path)).json() for path in run.data])

        seen = []
        for name in "ab":
            worker = await self.worker(app=self.api(name))
            await worker.app.claim(name)
        timers = worker.app.client.timers("visits")
        await timers.set("now", after=0, data=["/rooms/a", "/rooms/b", "/keyless"])
        running = asyncio.ensure_future(timers.run(job))
        await eventually(lambda: seen)
        running.cancel()
        await asyncio.wait([running])
        self.assertEqual(seen, ["a", "b", "b"])

    async def test_the_checkpoint_refuses_a_previous_owner(self):
        def run(statement, owned, state=None):
            return database.execute(statement, {"key": "k", "token": owned.token, "state": state})

        database = self.enterContext(closing(sqlite3.connect(":memory:")))
        database.execute("CREATE TABLE chats (key text PRIMARY KEY, token bigint, state text)")
        worker = await self.worker()
        old = await worker.app.claim("k")
        self.assertEqual(run(LOAD, old).fetchall(), [(None,)])
        run(SAVE, old, "saved")
        old.release()
        new = await worker.app.claim("k")
        self.assertEqual(run(LOAD, new).fetchall(), [("saved",)])
        self.assertEqual(run(LOAD, old).fetchall(), [])
        self.assertEqual([run(SAVE, each).rowcount for each in (old, new)], [0, 1])
