"""Each router counts its requests once, publishes them, and names the usual mistakes."""

import asyncio

from tests.integrations.asgi.fakes import hang
from tests.integrations.asgi.reporting import Reporting, counts_of, monitor_of
from tests.integrations.asgi.ring_support import MOVING, PATH, RingRouterTestCase
from tests.integrations.asgi.session_support import PAGE, SessionTestCase
from tests.integrations.asgi.support import (
    NAME,
    NEVER,
    RouterTestCase,
    change_options,
    eventually,
    start,
    wait_for_disconnect,
)
from tests.selection import slow
from tests.support.etcd import shared_etcd
from tests.support.waiting import wait_until
from uring.client.routers.counting import monitor, watchdog
from uring.core.recipes.routers import reports_prefix, ring_reports_prefix
from uring.core.recipes.worker_reports import WorkerReport
from uring.integrations.asgi import FolderStorage


class RouterTests(Reporting, RouterTestCase):
    @slow
    async def test_only_the_entry_counts_a_request_or_an_open_socket(self):
        owner, entry = await self.pair()
        for server in (owner, entry):
            await server.request("/rooms/k")
            await server.open_socket("/rooms/k")
        await entry.request("/health")
        await entry.request("/rooms/" + "x" * 600)
        self.assertEqual((await self.report_of(owner)).requests, {"local": 2})
        report = await self.report_of(entry)
        self.assertEqual(report.requests, {"forwarded": 2, "keyless": 1, "rejected": 1})
        self.assertEqual((report.busiest, list(dict(report.slowest))), ((), ["k"]))

    @slow
    async def test_the_owner_counts_a_busy_keys_requests_from_all_entries(self):
        owner, entry = await self.pair()
        for count, server in enumerate((owner, entry), 1):
            await server.request("/rooms/k")
            await self.report_of(owner, lambda it, count=count: it.busiest == (("k", count),))

    async def test_the_log_names_a_handler_while_it_is_blocking_the_loop(self):
        @self.view
        async def block(scope, receive, send):
            self.patch(monitor, "BLOCKED_SECONDS", 0.01)
            wait_until(lambda: "running block() at" in self.log)

        self.patch(monitor, "BLOCKED_SECONDS", NEVER)
        self.patch(watchdog, "LOOK_SECONDS", 0.01)
        await (await self.worker()).request("/block")
        self.assertIn(__file__, self.log)

    @slow
    async def test_the_applications_own_errors_do_not_count_as_the_routers(self):
        @self.view
        async def fail(scope, receive, send):
            raise ValueError

        servers = await self.pair()
        for server, route in zip(servers, ("local", "forwarded"), strict=True):
            for status in (b"400", b"502", b"503"):
                await server.request("/rooms/k/status", query_string=status)
            await asyncio.gather(server.request("/rooms/k/fail").task, return_exceptions=True)
            self.assertEqual(counts_of(server), {route: 4})

    @slow
    async def test_an_interrupted_call_counts_as_failed_unless_its_response_had_begun(self):
        @self.view
        async def wait(scope, receive, send):
            await wait_for_disconnect(receive)
            await send(start())

        owner, entry = await self.pair()
        calls = [each.request("/rooms/k/wait") for each in (owner, entry)]
        calls.append(await entry.open_socket("/rooms/k"))
        self.owned.spawn(hang())
        await eventually(lambda: len(self.calls) == 3)
        owner.app._worker().owners.table.lose_all()
        await asyncio.gather(*calls)
        self.assertEqual(counts_of(owner), {"failed": 1})
        self.assertEqual(counts_of(entry), {"failed": 1, "forwarded": 1})
        self.assertEqual((await self.report_of(owner)).interrupted, 3)

    async def test_a_request_that_is_not_routed_counts_as_unavailable_or_failed(self):
        worker = await self.worker()
        await worker.app.claim("k")
        await worker.open_socket("/rooms/k")
        worker.app._worker().owners.table.keys["k"].close("room")
        left = worker.request("/rooms/k").task
        await asyncio.sleep(0)
        left.cancel()
        change_options(worker, timeout=0.02)
        self.assertNotExecuted(await worker.request("/rooms/k"))
        self.assertEqual(counts_of(worker), {"local": 1, "failed": 1, "unavailable": 1})

    async def browse(self, server, method="GET"):
        for number in range(50):
            await server.request(f"/api/rooms/{number}", method, query_string=b"secret")

    @slow
    async def test_a_pattern_that_matches_nothing_is_a_notice_until_any_worker_has_a_key(self):
        worker = await self.worker("a")
        other = await self.worker("b")
        await self.browse(worker, "OPTIONS")
        self.assertFalse(monitor_of(worker).pattern.is_suspicious)
        await self.browse(worker)
        await self.report_of(worker, lambda it: "pattern" in [each.kind for each in it.notices])
        self.assertIn("'/api/rooms/9'", self.log)
        self.assertNotIn("secret", self.log)
        self.assertNotIn("/api", await self.stored_text())
        self.assertTrue(worker.app.client.health().ok)
        await other.app.claim("k")
        await self.report_of(worker, lambda it: "pattern" not in [each.kind for each in it.notices])
        self.assertEqual(self.log.count("Does the pattern"), 1)

    @slow
    async def test_a_key_of_a_worker_without_reports_shows_that_the_pattern_matches(self):
        worker = await self.worker("a")
        older = await self.worker("b")
        older.app._worker().owners.reports.publish = lambda *_, **sections: hang()
        await older.app.claim("k")
        await self.browse(worker)
        await eventually(lambda: monitor_of(worker).pattern.has_had_key)
        self.assertNotIn("Does the pattern", self.log)


@slow
class EtcdTests(Reporting, RouterTestCase):
    def setUp(self):
        super().setUp()
        self.endpoint = f"etcd://{shared_etcd().endpoint}"

    async def test_a_report_is_published_on_etcd(self):
        _, entry = await self.pair()
        await entry.request("/rooms/k")
        self.assertEqual((await self.report_of(entry)).requests, {"forwarded": 1})
        owners = entry.app._worker().owners
        self.assertIn(owners.lease.id, await owners.reports.read_all())
        self.assertTrue(await owners.has_recorded_keys())


class SessionTests(Reporting, SessionTestCase):
    @slow
    async def test_a_probe_is_keyless_and_no_session_is_named(self):
        owner, entry = await self.pair()
        for server in (owner, entry):
            await server.request("/", headers=self.session)
        self.assertEqual(counts_of(owner), {"keyless": 1, "local": 1})
        report = await self.report_of(entry)
        self.assertEqual(report.requests, {"forwarded": 1})
        self.assertEqual((report.busiest, report.slowest), ((), ()))

    @slow
    async def test_a_session_whose_process_is_gone_counts_once(self):
        owner, entry = await self.pair()
        await owner.shut_down()
        for headers in (self.session, self.session, PAGE):
            await entry.request("/", headers=headers)
        self.assertEqual((await self.report_of(entry)).lost_sessions, 1)

    async def send_failing(self, server, method="POST"):
        for _ in range(10):
            await server.request("/status", method, query_string=b"404", headers=list(PAGE))

    @slow
    async def test_failing_posts_without_the_cookie_are_a_notice_while_they_are_the_majority(self):
        _, entry = await self.pair()
        await self.send_failing(entry, "GET")
        self.assertNotIn("cookie", self.log)
        await self.send_failing(entry)
        self.assertIn("keep no cookies", self.log)
        await self.report_of(entry, lambda it: "cookies" in [each.kind for each in it.notices])
        await self.workers_of(entry, 10, headers=self.session)
        await self.report_of(entry, lambda it: "cookies" not in [each.kind for each in it.notices])

    async def test_a_router_with_a_header_never_suspects_cookies(self):
        await self.send_failing(await self.worker(header="id"))
        self.assertNotIn("cookie", self.log)


@slow
class RingTests(Reporting, RingRouterTestCase):
    prefix = ring_reports_prefix(NAME)

    async def test_a_rings_worker_reports_apart_from_a_router_of_the_same_name(self):
        entry, _ = await self.pair()
        await entry.request(PATH)
        report = await self.report_of(entry)
        self.assertEqual((report.requests, report.slowest[0][0]), ({"forwarded": 1}, MOVING))
        self.assertFalse((await self.client.page(reports_prefix(NAME))).items)

    async def test_one_report_has_both_the_requests_and_the_backup(self):
        (self.base / "backup").mkdir()
        storage = FolderStorage(self.base / "a" / "vnodes", backup=self.base / "backup")
        worker = await self.worker(storage=storage)
        await worker.request(PATH)

        async def has_both():
            (item,) = (await self.client.page(self.prefix)).items
            report = WorkerReport.of(item)
            return report.backup and report.backup.id and report.routing.requests == {"local": 1}

        await self.report_of(worker)
        await eventually(has_both)
