"""How the keys of a ``RingRouter`` end in a move, a stop and a loss."""

import asyncio
import math

from tests.client.routers.scenario import Use
from tests.integrations.asgi.ring_support import (
    ALSO_MOVING,
    MOVING,
    PATH,
    STAYING,
    RingRouterTestCase,
    owners_of,
    vnodes_of,
)
from tests.integrations.asgi.support import (
    ACCEPT,
    NEVER,
    a_moment,
    body,
    change_options,
    eventually,
    start,
    start_events,
    wait_for_disconnect,
)
from tests.integrations.asgi.thread_support import WAYS, Blocker
from tests.selection import slow
from tests.support.servers import HOST
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import WAIT_SECONDS
from uring.client.named_rings.handoff_sender import Transfer
from uring.client.routers import endings, moves
from uring.client.routers.refusal import STOPPING
from uring.integrations.asgi.exchange import BrokenResponse


class EndingTestCase(RingRouterTestCase):
    def setUp(self):
        super().setUp()
        self.patch(endings, "GRACE_SECONDS", 0.05)
        self.patch(endings, "BACKOFF_SECONDS", 0)
        self.patch(moves, "REVIEW_SECONDS", 0.02)
        self.may_end = asyncio.Event()

        @self.view
        async def download(scope, receive, send):
            await send(start())
            await send(body(b"first ", True))
            await self.may_end.wait()
            await send(body(b"last"))

        @self.view
        async def events(scope, receive, send):
            await send(start_events())
            await send(body(b"data: 1\n\n", True))
            await asyncio.sleep(NEVER)

        @self.view
        async def spawn(scope, receive, send):
            self.task = scope["state"]["owned"].spawn(self.work())
            await send(start())
            await send(body())

    async def work(self):
        await self.may_end.wait()

    async def stream(self, server, path):
        stream = server.request(path)
        await stream.message(1)
        return stream

    async def assertBroken(self, stream):
        with self.assertRaises(BrokenResponse):
            await stream

    async def assertServedBy(self, name, *entries):
        await a_moment()
        for entry in entries:
            self.assertEqual((await entry.request(PATH)).text, name)


class MoveTests(EndingTestCase):
    @slow
    async def test_a_move_waits_for_a_download_and_serves_meanwhile(self):
        first = await self.worker(lifespan=None)
        download = await self.stream(first, f"{PATH}/download")
        second = await self.worker("b")
        socket = await second.open_socket(PATH)
        await self.assertServedBy("a", first, second)
        await self.assertEchoes(socket)
        self.assertEqual(first.notices, "")
        self.may_end.set()
        self.assertEqual((await download).text, "first last")
        await self.assertRestarted(socket)
        await self.moved(second)

    @slow
    async def test_a_move_waits_for_a_task(self):
        first = await self.worker()
        await first.request(f"{PATH}/spawn")
        second = await self.worker("b")
        await self.assertServedBy("a", second)
        self.may_end.set()
        await self.moved(second)
        self.assertFalse(self.task.cancelled())

    @slow
    async def test_a_download_that_begins_just_before_the_close_survives(self):
        async def offer(transfer, *arguments):
            await original(transfer, *arguments)
            if not downloads:
                downloads.append(first.request(f"{PATH}/download"))
                await eventually(lambda: downloads[0].sent)

        downloads = []
        original = Transfer.offer
        self.patch(Transfer, "offer", offer)
        self.patch(endings, "GRACE_SECONDS", 0.2)
        first = await self.worker()
        socket = await first.open_socket(PATH)
        second = await self.worker("b")
        await eventually(lambda: downloads)
        await self.assertServedBy("a", second)
        await self.assertEchoes(socket)
        self.may_end.set()
        self.assertEqual((await downloads[0]).text, "first last")
        await self.moved(second)

    @slow
    async def test_a_move_ends_listeners_that_ignore_their_disconnect_without_waiting(self):
        @self.view
        async def push(scope, receive, send):
            await send(ACCEPT)
            await asyncio.sleep(NEVER)

        first = await self.worker(shutdown_timeout=NEVER)
        socket = await first.open_socket(f"{PATH}/push")
        stream = await self.stream(first, f"{PATH}/events")
        await self.moved(await self.worker("b"))
        await self.assertRestarted(socket)
        await self.assertBroken(stream)

    @slow
    async def test_a_long_poll_fails_the_first_attempt_and_is_interrupted_by_the_second(self):
        self.held_view()
        first = await self.worker(shutdown_timeout=0)
        poll = await self.hold(first, method="GET")
        change_options(first, timeout=0.5)
        await self.moved(await self.worker("b"))
        self.assertEqual((await poll).status, 502)
        self.assertIn("has not returned", self.log)
        await eventually(lambda: not first.notices)

    async def assertDumpedAfterThread(self, blocker):
        await blocker.begun()
        second = await self.worker("b")
        await a_moment()
        await a_moment()
        blocker.release()
        await self.moved(second)
        self.assertEqual(self.events[1:], ["written", f"end {MOVING}", "dump 1"])

    @slow
    async def test_a_move_waits_for_the_thread_of_a_cancelled_task(self):
        blocker = Blocker(self, self.events)
        self.work = lambda: WAYS["run_in_executor"](blocker.write)
        await (await self.worker(shutdown_timeout=0)).request(f"{PATH}/spawn")
        await self.assertDumpedAfterThread(blocker)
        self.assertTrue(self.task.cancelled())

    @slow
    async def test_a_move_waits_for_the_thread_of_a_view_that_its_framework_has_cancelled(self):
        @self.view
        async def like_django(scope, receive, send):
            view = asyncio.create_task(WAYS["run_in_executor"](blocker.write))
            await wait_for_disconnect(receive)
            view.cancel()

        blocker = Blocker(self, self.events)
        request = (await self.worker(shutdown_timeout=0)).request(f"{PATH}/like_django", "POST")
        await blocker.begun()
        request.say({"type": "http.disconnect"})
        await request
        await self.assertDumpedAfterThread(blocker)

    @slow
    async def test_a_request_that_gives_up_during_a_move_is_told_so(self):
        self.held_view()
        first = await self.worker(shutdown_timeout=0)
        await self.hold(first)
        second = await self.worker("b")
        await eventually(lambda: owners_of(first).table.keys[MOVING].closed_for)
        change_options(second, timeout=0.2)
        self.assertNotExecuted(await second.request(f"/rooms/{ALSO_MOVING}"), "vnode is moving")


class StopTests(EndingTestCase):
    @slow
    async def test_a_worker_that_has_closed_starts_no_key(self):
        _, owner = await self.pair()
        owner.signal()
        await owners_of(owner).stopping.finish()
        self.assertEqual(await owners_of(owner).acquire(MOVING, Use(), False, math.inf), STOPPING)

    @slow
    async def test_a_task_keeps_all_keys_served_and_listeners_end_only_after_it(self):
        entry, owner = await self.pair(shutdown_timeout=NEVER)
        await entry.request(f"{PATH}/spawn")
        streams = [
            await self.stream(entry, f"{PATH}/events"),
            await self.stream(owner, f"{PATH}/events"),
            await self.stream(owner, f"/rooms/{STAYING}/events"),
        ]
        socket = await entry.open_socket(PATH)
        stopping = owner.shut_down()
        await self.assertServedBy("b", entry)
        self.assertEqual((await entry.request(f"/rooms/{ALSO_MOVING}")).text, "b")
        await self.assertEchoes(socket)
        self.assertFalse(any(each.task.done() for each in streams))
        self.may_end.set()
        await stopping
        await self.assertRestarted(socket)
        for each in streams:
            await self.assertBroken(each)
        self.assertFalse(self.task.cancelled())
        self.assertIn(f"end {MOVING}", self.events)

    @slow
    async def test_a_listener_that_is_slow_to_clean_up_reopens_the_keys(self):
        @self.view
        async def tidy(scope, receive, send):
            await send(ACCEPT)
            await wait_for_disconnect(receive)
            await self.may_end.wait()

        self.patch(endings, "CANCELLED_SECONDS", 0)
        entry, owner = await self.pair(shutdown_timeout=NEVER)
        socket = await entry.open_socket(f"{PATH}/tidy")
        stopping = owner.shut_down()
        await self.assertRestarted(socket)
        await self.assertServedBy("b", entry)
        self.may_end.set()
        await stopping

    @slow
    async def test_the_servers_own_event_streams_do_not_keep_it_from_shutting_down(self):
        _, owner = await self.pair(shutdown_timeout=NEVER)
        streams = [await self.stream(owner, f"/rooms/{key}/events") for key in (STAYING, MOVING)]
        owner.signal()
        for each in streams:
            await self.assertBroken(each)

    @slow
    async def test_a_server_that_never_shuts_down_saves_and_refuses_without_delay(self):
        entry, owner = await self.pair()
        await entry.request(PATH)
        change_options(owner, shutdown_timeout=0.2)
        owner.signal()
        await eventually(lambda: f"end {MOVING}" in self.events)
        self.assertNotExecuted(await owner.request(PATH), "stopping")
        change_options(entry, timeout=0.2)
        self.assertNotExecuted(await entry.request(PATH))
        self.assertEqual(self.events, [f"start {MOVING}", f"end {MOVING}"])

    async def test_a_worker_whose_stop_has_closed_it_starts_no_key_for_an_entry(self):
        worker = await self.worker()
        owners = owners_of(worker)
        change_options(worker, shutdown_timeout=0)
        worker.signal()
        await eventually(lambda: owners.stopping.is_closed)
        deadline = worker.app._context.runtime.seconds() + WAIT_SECONDS
        self.assertEqual(await owners.acquire(MOVING, Use(), False, deadline), STOPPING)
        self.assertEqual(self.events, [])

    @slow
    async def test_a_stop_saves_under_a_thread_but_hands_no_vnode_over(self):
        @self.view
        async def write(scope, receive, send):
            await asyncio.to_thread(blocker.write)

        self.patch(endings, "CANCELLED_SECONDS", 0)
        blocker = Blocker(self, self.events)
        first = await self.worker()
        first.request(f"{PATH}/write", "POST")
        await blocker.begun()
        await self.worker("b")
        change_options(first, shutdown_timeout=0)
        first.signal()
        await eventually(lambda: f"end {MOVING}" in self.events)
        await a_moment()
        self.assertNotIn("dump 1", self.events)
        blocker.release()


class LossTests(EndingTestCase):
    @slow
    async def test_a_long_outage_is_blamed_on_the_cluster_and_not_on_the_owner(self):
        proxy = self.enterContext(TcpProxy(int(self.endpoint.rpartition(":")[2])))
        self.endpoint = f"{HOST}:{proxy.port}"
        workers = await self.pair(ttl=3)
        with proxy.down():
            await eventually(lambda: not any(map(vnodes_of, workers)))
            for each in workers:
                change_options(each, timeout=0.2)
                self.assertNotExecuted(await each.request(PATH), "the cluster does not respond")

    @slow
    async def test_a_socket_is_closed_when_its_entry_loses_its_lease(self):
        entry, _ = await self.pair()
        socket = await entry.open_socket(PATH)
        await self.client.revoke(owners_of(entry).identity.lease)
        self.assertEqual((await socket).sent[-1]["type"], "websocket.close")

    @slow
    async def test_a_lost_key_waits_for_an_abandoned_post_which_is_reported(self):
        self.patch(endings, "LOST_SECONDS", 0)
        release = self.held_view()
        worker = await self.worker()
        request = await self.hold(worker)
        await self.client.revoke(owners_of(worker).identity.lease)
        self.assertEqual((await request).status, 502)
        await eventually(lambda: f"{MOVING!r} is kept here by a request" in worker.notices)
        self.assertEqual((await worker.request(f"/rooms/{STAYING}")).status, 200)
        waiting = worker.request(PATH)
        await a_moment()
        self.assertEqual(waiting.sent, [])
        release.set()
        self.assertEqual((await waiting).status, 200)
        expected = [f"end {MOVING}", f"start {STAYING}", "released", f"start {MOVING}"]
        self.assertEqual(self.events[2:], expected)
        self.assertEqual(worker.notices, "")
