"""Sessions between workers of this process, with a real node and real connections."""

import asyncio

from tests.integrations.asgi.session_support import SessionTestCase, cookie_of
from tests.integrations.asgi.support import NEVER, RouterTestCase, body, eventually, start
from tests.selection import slow

MANY = 40
"""So many new sessions reach both of two workers, except once in 500 billion runs."""


class SessionTests(SessionTestCase):
    @slow
    async def test_a_session_reaches_its_process_through_every_worker(self):
        for entry in await self.pair():
            response = await entry.request("/", headers=self.session)
            self.assertEqual((response.text, response.headers), ("a", {}))
            await entry.socket("/socket", headers=self.session).message(0)
            self.assertEqual(self.calls[-1], ("a", "/socket"))

    @slow
    async def test_new_sessions_are_spread_but_probes_run_where_they_arrive(self):
        _, entry = await self.pair()
        self.assertEqual(await self.workers_of(entry, MANY), {"a", "b"})
        self.assertEqual(await self.workers_of(entry, MANY, "POST", []), {"a", "b"})
        self.assertEqual(await self.workers_of(entry, MANY, "GET", []), {"b"})

    @slow
    async def test_the_application_sees_only_its_own_id_and_no_ownership(self):
        @self.view
        async def show(scope, receive, send):
            await send({**start(), "headers": [(b"Session", b"7")]})
            await send(body(repr((scope["headers"], scope["state"])).encode()))

        owner = await self.worker("a", header="Session")
        entry = await self.worker("b", header="Session")
        tagged = (await owner.request("/show")).headers[b"Session"]
        response = await entry.request("/show", headers=[(b"session", tagged)])
        self.assertEqual(response.text, "([(b'session', b'7')], {})")
        self.assertEqual(response.headers[b"Session"], tagged)
        twice = await entry.request("/", headers=[(b"session", tagged), (b"session", b"8")])
        self.assertEqual(twice.status, 400)

    async def test_a_failure_does_not_log_the_sessions_id(self):
        @self.view
        async def fail(scope, receive, send):
            raise ValueError("on purpose")

        owner = await self.worker("a", header="id")
        entry = await self.worker("b", header="id")
        session = f"{owner.app._worker().owners.tag}.confidential".encode()
        with self.assertRaises(RuntimeError):
            await entry.request("/fail", headers=[(b"id", session)])
        self.assertIn("on purpose", self.log)
        self.assertNotIn("confidential", self.log)

    @slow
    async def test_a_forged_cookie_starts_one_session_for_all_parallel_requests(self):
        workers = await self.pair()
        for value in (b"0123456789abcdef.1", b"\xff", b"."):
            headers = [(b"cookie", b"worker=" + value)]
            found = [await self.workers_of(each, 5, "POST", headers) for each in workers]
            self.assertIn(found, ([{"a"}, {"a"}], [{"b"}, {"b"}]))

    @slow
    async def test_a_session_starts_again_if_its_port_refuses_the_connection(self):
        owner, entry = await self.pair()
        owner.app._worker().owners._port.close()
        response = await entry.request("/", headers=self.session)
        self.assertEqual(response.text, "b")
        self.assertNotEqual(cookie_of(response), self.session)

    @slow
    async def test_a_session_starts_again_if_its_port_has_another_tag(self):
        owner, entry = await self.pair()
        owner.app._worker().owners.tag = "0" * 16
        self.assertEqual((await entry.request("/", headers=self.session)).text, "b")

    @slow
    async def test_a_socket_outlasts_the_leases_of_both_workers(self):
        owner, entry = await self.pair()
        socket = entry.socket("/", headers=self.session)
        await socket.message(0)
        for each in (owner, entry):
            await self.revoke(each)
        await eventually(lambda: self.log.count("is registering") == 2)
        socket.say({"type": "websocket.receive", "text": "hello"})
        self.assertEqual((await socket.message(1))["text"], "hello")
        self.assertEqual((await entry.request("/", headers=self.session)).text, "a")

    @slow
    async def test_a_router_cannot_join_under_the_name_of_a_session_router(self):
        await self.worker()
        other = await self.serve(RouterTestCase.router(self, self.application("b")))
        self.assertNotExecuted(await other.request("/rooms/k"), "has not joined")
        self.assertIn("is a SessionRouter with the same name", self.log)


class StopTests(SessionTestCase):
    @slow
    async def test_a_stopping_worker_serves_its_sessions_but_starts_none(self):
        owner, entry = await self.pair(shutdown_timeout=NEVER)
        owner.signal(lambda: True)
        self.assertEqual(await self.workers_of(owner, 5, "GET", []), {"b"})
        for each in (owner, entry):
            self.assertEqual(await self.workers_of(each, 1, headers=self.session), {"a"})
        await owner.shut_down()
        self.assertEqual(await self.workers_of(entry, 1, headers=self.session), {"b"})

    @slow
    async def test_a_stop_interrupts_a_call_and_then_cancels_it(self):
        @self.view
        async def hang(scope, receive, send):
            try:
                await asyncio.Event().wait()
            finally:
                self.events.append("cancelled")

        owner = await self.worker(shutdown_timeout=0, timeout=0.3)
        request = owner.request("/hang", "POST", headers=cookie_of(await owner.request("/")))
        await eventually(lambda: ("a", "/hang") in self.calls)
        owner.signal()
        self.assertEqual((await request).status, 502)
        await eventually(lambda: self.events == ["cancelled"])
