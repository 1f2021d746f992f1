"""Keys from a cookie or an Authorization header reach only the application."""

import asyncio
from contextlib import asynccontextmanager

from msgspec.structs import replace
from twisted.trial.unittest import SynchronousTestCase

from tests.integrations.asgi.reporting import Reporting
from tests.integrations.asgi.ring_support import SIZE, RingRouterTestCase
from tests.integrations.asgi.support import NAME, RouterTestCase, Server, eventually
from tests.selection import slow
from uring.client.internal import context_of
from uring.client.routers.calls import RouterCalls
from uring.client.routers.membership import host_id
from uring.client.routers.secret_keys import SecretKey, redact
from uring.core.recipes.locks import lock_key
from uring.core.recipes.partitions import partition_number
from uring.core.recipes.routers import Worker, digest_of, ring_reports_prefix, workers_prefix
from uring.errors import Conflict, NotFound
from uring.integrations.asgi.keys import KeyExtractor

COOKIE = "Cookie: id={key}"
SECRET = "hunter2"
DIGEST = "sha256-f52fbd32b2b3b86ff88ef6c490628285"


def with_cookie(server, path="/", value=SECRET):
    return server.request(path, headers=[(b"cookie", f"id={value}".encode())])


class PatternTests(SynchronousTestCase):
    def test_cookies_and_authorization_headers_are_secret(self):
        headers = "authorization: {key}", "Authorization:{key:slug}", "Proxy-Authorization: {key}"
        for pattern in COOKIE, *headers, ["/{key}", COOKIE]:
            self.assertEqual(KeyExtractor(pattern).check(SECRET), DIGEST, pattern)

    def test_other_keys_stay_plain(self):
        for pattern in "/{key}", "?authorization={key}", "X-Tenant: {key}", lambda scope: None:
            self.assertEqual(KeyExtractor(pattern).check(SECRET), SECRET, pattern)

    def test_a_key_is_redacted_when_it_is_escaped_or_lacks_its_scheme(self):
        key = SecretKey("Bearer a\tb.c")
        self.assertEqual(redact(f"{key.plain} {key.plain!r} b.c", key), f"{key} '{key}' {key}")


class Cases(Reporting):
    async def assertHidden(self):
        stored = repr([item async for item in self.client.keys("")])
        health = repr([each.app.client.health() for each in self.servers])
        self.assertNotIn(SECRET, stored + health + self.log)

    async def test_the_application_gets_the_key_and_reports_get_its_digest(self):
        servers = await self.pair(key=COOKIE)
        owners = {(await with_cookie(each)).text for each in servers}
        self.assertEqual((len(owners), self.events.count(f"start {SECRET}")), (1, 1))
        owner = servers["ab".index(owners.pop())]
        await self.report_of(owner, lambda report: (DIGEST, 2) in report.busiest)
        for each in servers:
            await self.report_of(each, lambda report: DIGEST in dict(report.slowest))
        await self.assertHidden()

    async def test_a_failing_lifespan_does_not_reveal_the_key(self):
        @asynccontextmanager
        async def lifespan(owned):
            raise KeyError(owned.key, owned)
            yield

        worker = await self.worker(key=COOKIE, lifespan=lifespan)
        for _ in range(3):
            self.assertNotExecuted(await with_cookie(worker))
        await eventually(lambda: DIGEST in worker.notices, "the problem")
        self.assertIn(f"KeyError: ('{DIGEST}', <Owned '{DIGEST}'", self.log)
        await self.assertHidden()

    async def test_a_failing_forwarded_request_does_not_reveal_the_key(self):
        @self.view
        async def fail(scope, receive, send):
            raise KeyError(scope["state"]["owned"].key)

        servers = await self.pair(key=COOKIE)
        entry = servers["ba".index((await with_cookie(servers[0])).text)]
        (error,) = await asyncio.gather(with_cookie(entry, "/fail").task, return_exceptions=True)
        self.assertEqual(str(error), "the application has failed in the key's owner: KeyError")
        self.assertIn(f"has failed for the key '{DIGEST}'", self.log)
        await self.assertHidden()


class RouterTests(Cases, RouterTestCase):
    async def test_the_owner_is_found_by_the_key_and_by_its_digest(self):
        calls = RouterCalls(context_of(self.client), NAME)
        worker = await self.worker(key=COOKIE)
        with self.assertRaises(NotFound) as missing:
            await calls.owner(SECRET)
        self.assertNotIn(SECRET, str(missing.exception))
        owned = await worker.app.claim(SECRET)
        for key in SECRET, DIGEST:
            found = await calls.owner(key)
            self.assertEqual((found["key"], found["token"]), (DIGEST, owned.token))
            self.assertEqual(found["worker"]["tag"], "")

    @slow
    async def test_a_claimed_key_is_the_one_that_requests_name(self):
        owner, entry = await self.pair(key=COOKIE)
        self.assertEqual((await owner.app.claim(SECRET)).key, SECRET)
        self.assertEqual((await with_cookie(entry)).text, "a")
        with self.assertRaisesRegex(Conflict, DIGEST):
            await entry.app.claim(SECRET)

    async def register_plain_worker(self, **fields):
        lease = await self.client.grant(600)
        record = replace(Worker("127.0.0.1:1", "old", host_id(), 1), **fields)
        key = lock_key(workers_prefix(NAME).removesuffix("/"), lease)
        await self.client.put(key, record.encode(), lease=lease)
        return lease

    async def test_the_startup_fails_beside_a_worker_that_records_plain_keys(self):
        await self.register_plain_worker()
        server = Server(self.router(self.application("a"), key=COOKIE))
        self.servers.append(server)
        answer = await server.start()
        self.assertEqual(answer["type"], "lifespan.startup.failed")
        self.assertIn("themselves, so a key could get two owners; stop all", answer["message"])
        await asyncio.gather(server.lifespan.task, return_exceptions=True)

    @slow
    async def test_keys_wait_until_a_stopping_worker_with_plain_keys_is_gone(self):
        lease = await self.register_plain_worker(is_stopping=True)
        server = await self.serve(self.router(self.application("a"), key=COOKIE))
        self.assertNotExecuted(await with_cookie(server), "has not joined")
        await self.client.revoke(lease)
        await eventually(lambda: server.app._worker().owners.lease, "the worker joins")
        self.assertEqual((await with_cookie(server)).status, 200)

    @slow
    async def test_a_worker_that_records_plain_keys_does_not_join(self):
        _, record = await self.registration(await self.worker(key=COOKIE))
        self.assertTrue(record.tag)
        server = await self.serve(self.router(self.application("b")))
        self.assertNotExecuted(await server.request("/rooms/k"), "has not joined")


class RingRouterTests(Cases, RingRouterTestCase):
    prefix = ring_reports_prefix(NAME)

    @slow
    async def test_a_key_keeps_its_vnode(self):
        @self.view
        async def vnode(scope, receive, send):
            self.events.append(scope["state"]["owned"].vnode)
            await self.application("")({**scope, "path": "/"}, receive, send)

        keys = (f"k{number}" for number in range(100))
        key = next(
            it for it in keys if partition_number(it, SIZE) > partition_number(digest_of(it), SIZE)
        )
        first, _ = await self.pair(key=COOKIE)
        await with_cookie(first, "/vnode", key)
        self.assertEqual((self.calls[0][0], self.events[-1]), ("b", 1))
        self.assertEqual(first.app._worker().monitor.traffic.requests["forwarded"], 1)
