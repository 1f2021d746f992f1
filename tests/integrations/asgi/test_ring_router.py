"""``RingRouter``, with a ring of two vnodes."""

import asyncio
import shutil
from contextlib import asynccontextmanager
from unittest.mock import patch

from msgspec.structs import replace

from contrib.cluster import free_ports
from tests.client.routers.scenario import Use
from tests.integrations.asgi.ring_support import (
    MOVING,
    PATH,
    STAYING,
    RingRouterTestCase,
    owners_of,
)
from tests.integrations.asgi.support import (
    NAME,
    NEVER,
    Server,
    a_moment,
    body,
    change_options,
    eventually,
    start,
)
from tests.selection import slow
from tests.support.servers import HOST
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import WAIT_SECONDS
from uring.client.asyncio import Client
from uring.client.named_rings import stored_state
from uring.client.named_rings.errors import JoinRefused
from uring.client.named_rings.handoff_sender import Transfer
from uring.client.named_rings.membership import Membership
from uring.client.routers import endings, moves, ring_owners
from uring.client.routers.links import SILENCE_SECONDS
from uring.client.workers.channel import Channel, Hello
from uring.client.workers.errors import SessionEnded, StepFailed
from uring.client.workers.handshake import FORWARDING, connect
from uring.core.recipes.rings.state import Parties
from uring.errors import Conflict, Unavailable
from uring.integrations.asgi.exchange import BrokenResponse


def hello_to(name, lease):
    return Hello(NAME, Parties("c", 1, name, lease), b"", b"", FORWARDING)


class ForwardingTests(RingRouterTestCase):
    @slow
    async def test_requests_and_sockets_reach_the_owner_of_the_vnode_from_each_entry(self):
        for entry in await self.pair():
            self.assertEqual((await entry.request(f"/rooms/{STAYING}")).text, "a")
            self.assertEqual((await entry.request(PATH)).text, "b")
            await self.assertEchoes(await entry.open_socket(PATH))
            self.assertEqual(self.calls[-1], ("b", PATH))
        self.assertEqual(self.events, [f"start {STAYING}", f"start {MOVING}"])

    @slow
    async def test_without_a_lifespan_a_key_ends_with_its_request_and_the_token_grows(self):
        seen = []

        @self.view
        async def look(scope, receive, send):
            seen.append(scope["state"]["owned"])
            await send(start())
            await send(body())

        first = await self.worker(lifespan=None)
        await first.request(f"{PATH}/look")
        await eventually(lambda: not owners_of(first).table.keys)
        await self.moved(await self.worker("b", lifespan=None))
        await first.request(f"{PATH}/look")
        self.assertEqual([each.vnode for each in seen], [1, 1])
        self.assertLess(seen[0].token, seen[1].token)
        self.assertFalse(seen[0].is_held)

    async def test_a_full_worker_ends_its_longest_idle_key(self):
        worker = await self.worker(max_keys=2)
        for key in "xyxz":
            self.assertEqual((await worker.request(f"/rooms/{key}")).status, 200)
        self.assertEqual(self.events, ["start x", "start y", "end y", "start z"])

    @slow
    async def test_a_worker_whose_keys_are_all_in_use_refuses_another_one(self):
        worker = await self.worker(max_keys=1)
        socket = await worker.open_socket("/rooms/x")
        self.assertNotExecuted(await worker.request("/rooms/y"), "full")
        self.assertIn("max_keys", worker.notices)
        await self.assertEchoes(socket)

    @slow
    async def test_a_full_worker_waits_for_a_key_that_is_ending(self):
        @asynccontextmanager
        async def lifespan(owned):
            yield
            self.events.append(f"ending {owned.key}")
            await release.wait()

        release = asyncio.Event()
        worker = await self.worker(lifespan=lifespan, max_keys=1, idle=0)
        await worker.request("/rooms/x")
        await eventually(lambda: self.events)
        waiting = worker.request("/rooms/y")
        await a_moment()
        release.set()
        self.assertEqual((await waiting).status, 200)

    async def test_a_request_does_not_retry_a_lifespan_that_fails_to_start(self):
        @asynccontextmanager
        async def lifespan(owned):
            self.events.append("attempt")
            if len(self.events) == 1:
                raise OSError("cannot load")
            yield

        worker = await self.worker(lifespan=lifespan)
        self.assertNotExecuted(await worker.request(PATH), "failed to start")
        self.assertEqual(self.events, ["attempt"])

    @slow
    async def test_a_worker_that_is_offered_a_foreign_key_names_its_owner(self):
        first, second = await self.pair()
        deadline = first.app._context.runtime.seconds() + WAIT_SECONDS
        refusal = await owners_of(first).acquire(MOVING, Use(), False, deadline)
        self.assertEqual((refusal.code, refusal.owner), ("moved", owners_of(second).identity.lease))
        self.assertEqual(self.events, [])

    async def test_a_request_is_refused_while_the_state_of_the_ring_is_unknown(self):
        async def attempt(peer, may_claim):
            self.fail("the request was offered to a worker")

        owners = owners_of(await self.worker())
        # The follower forgets its state if the ring is missing, until a worker creates it again.
        with patch.object(owners._follower, "state", None):
            self.assertEqual(await owners.route(MOVING, attempt, 0), ring_owners.NOT_JOINED)

    @slow
    async def test_a_lost_lease_ends_the_keys_and_the_worker_serves_them_again(self):
        entry, owner = await self.pair()
        sockets = [await each.open_socket(PATH) for each in (entry, owner)]
        await self.client.revoke(owners_of(owner).identity.lease)
        for socket in sockets:
            await self.assertRestarted(socket)
        for each in (entry, owner):
            self.assertEqual((await each.request(PATH)).text, "b")
        self.assertEqual(self.events, [f"start {MOVING}", f"end {MOVING}", f"start {MOVING}"])

    @slow
    async def test_a_handshake_for_another_secret_ring_worker_or_lease_is_refused(self):
        entry, _ = await self.pair()
        owners = owners_of(entry)
        runtime = entry.app._context.runtime
        process = owners._follower.state.processes["b"]
        parties = Parties("a", owners.identity.lease, "b", process.lease)
        valid = {"secret": owners.identity.secret, "ring": NAME, "parties": parties}

        async def shake_hands(**changes):
            channel = Channel(runtime, "ring")
            arguments = {"purpose": FORWARDING, **valid, **changes}
            try:
                await connect(runtime, owners.network, process.address, channel, **arguments)
            finally:
                channel.abort()

        await shake_hands()
        for changes in (
            {"secret": b"wrong"},
            {"ring": "other"},
            {"parties": replace(parties, receiver="c")},
            {"parties": replace(parties, receiver_lease=1)},
            {"parties": replace(parties, receiver_lease=0)},
        ):
            with self.assertRaises(StepFailed):
                await shake_hands(**changes)
        self.assertEqual((await entry.request(PATH)).text, "b")


@slow
class MovingTests(RingRouterTestCase):
    async def test_a_move_ends_listeners_then_requests_then_lifespans_and_then_dumps(self):
        self.patch(endings, "GRACE_SECONDS", 0.2)

        @asynccontextmanager
        async def lifespan(owned):
            async with self.lifespan(owned):
                yield
                await asyncio.sleep(0.2)
                (self.storages["a"].path(owned.vnode) / "saved").write_text(owned.key)

        @self.view
        async def stream(scope, receive, send):
            tasks.append(scope["state"]["owned"].spawn(asyncio.sleep(NEVER)))
            await send(start())
            await send(body(b"x", has_more=True))
            while (await receive())["type"] != "http.disconnect":
                pass

        tasks = []
        release = self.held_view()
        first = await self.worker(lifespan=lifespan, shutdown_timeout=0)
        bystander = await first.open_socket(f"/rooms/{STAYING}")
        socket = await first.open_socket(PATH)
        streaming = first.request(f"{PATH}/stream")
        await streaming.message(1)
        request = await self.hold(first)
        self.events.clear()
        second = await self.worker("b")
        await self.assertRestarted(socket)
        with self.assertRaises(BrokenResponse):
            await streaming
        await eventually(tasks[0].cancelled)
        waiting = [each.request(PATH) for each in (first, second)]
        await a_moment()
        self.assertEqual(self.events, [])
        release.set()
        self.assertEqual((await request).text, "done")
        self.assertEqual([(await each).text for each in waiting], ["b", "b"])
        self.assertEqual(self.events, ["released", f"end {MOVING}", "dump 1", f"start {MOVING}"])
        self.assertEqual((self.storages["b"].path(1) / "saved").read_text(), MOVING)
        await self.assertEchoes(bystander)

    async def test_without_a_lifespan_a_move_closes_sockets_and_waits_for_requests(self):
        release = self.held_view()
        first = await self.worker(lifespan=None, shutdown_timeout=0)
        request = await self.hold(first)
        socket = await first.open_socket(PATH)
        second = await self.worker("b", lifespan=None)
        await self.assertRestarted(socket)
        release.set()
        await self.moved(second)
        self.assertEqual((await request).text, "done")
        self.assertEqual(self.events, ["held", "released", "dump 1"])

    async def test_a_raising_exit_reopens_the_vnode(self):
        @asynccontextmanager
        async def lifespan(owned):
            yield
            self.events.append("raise")
            await release.wait()
            raise OSError("cannot save")

        release = asyncio.Event()
        self.patch(endings, "BACKOFF_SECONDS", NEVER)
        first = await self.worker(lifespan=lifespan)
        await first.request(PATH)
        await self.worker("b")
        await eventually(lambda: self.events)
        waiting = first.request(PATH)
        await a_moment()
        release.set()
        self.assertEqual((await waiting).text, "a")
        await a_moment()
        self.assertEqual(self.events, ["raise"])
        self.assertIn("cannot save", self.log)

    async def test_an_overlong_request_reopens_the_vnode_which_moves_afterwards(self):
        self.patch(endings, "BACKOFF_SECONDS", NEVER)
        release = self.held_view()
        first = await self.worker(idle=0, shutdown_timeout=0)
        request = await self.hold(first)
        socket = await first.open_socket(PATH)
        change_options(first, timeout=0.2)
        second = await self.worker("b")
        await self.assertRestarted(socket)
        self.assertEqual((await second.request(PATH)).text, "a")
        self.assertEqual(self.events, [f"start {MOVING}", "held"])
        release.set()
        self.assertEqual((await request).text, "done")
        await self.moved(second)

    async def test_no_further_eviction_begins_while_the_overlong_request_runs(self):
        self.patch(endings, "BACKOFF_SECONDS", 0)
        self.patch(moves, "REVIEW_SECONDS", 0.01)
        release = self.held_view()
        first = await self.worker(shutdown_timeout=0)
        request = await self.hold(first)
        change_options(first, timeout=0.2)
        second = await self.worker("b")
        await eventually(lambda: f"the key {MOVING!r} has not returned" in first.notices)
        change_options(first, timeout=WAIT_SECONDS)
        socket = await first.open_socket(PATH)
        await a_moment()
        await self.assertEchoes(socket)
        release.set()
        self.assertEqual((await request).text, "done")
        await self.assertRestarted(socket)
        await self.moved(second)

    async def test_after_a_failed_load_sockets_stay_and_the_vnode_moves_once_they_have_left(self):
        async def offer(transfer, *arguments):
            await original(transfer, *arguments)
            # The worst time for a client to return is after the next attempt has begun.
            if self.storages["b"].failures and not returned:
                returned.append(await first.open_socket(PATH))

        returned = []
        original = Transfer.offer
        self.patch(Transfer, "offer", offer)
        self.patch(endings, "BACKOFF_SECONDS", NEVER)
        self.patch(moves, "REVIEW_SECONDS", 0.05)
        self.storages["b"].is_failing = True
        first = await self.worker()
        (self.storages["a"].path(1) / "file").write_text("data")
        socket = await first.open_socket(PATH)
        second = await self.worker("b")
        await self.assertRestarted(socket)
        (socket,) = await eventually(lambda: returned)
        await a_moment()
        await self.assertEchoes(socket)
        self.assertEqual((await second.request(PATH)).text, "a")
        self.assertEqual(self.storages["b"].failures, 1)
        self.storages["b"].is_failing = False
        socket.say({"type": "websocket.disconnect", "code": 1000})
        await self.moved(second)
        self.assertEqual((self.storages["b"].path(1) / "file").read_text(), "data")


@slow
class LeavingTests(RingRouterTestCase):
    async def test_a_worker_that_has_left_goes_on_forwarding_even_to_later_workers(self):
        first, second = await self.pair()
        socket = await first.open_socket(PATH)
        self.assertTrue(await second.app.leave())
        await self.assertRestarted(socket)
        self.assertEqual((await second.request(PATH)).text, "a")
        third = await self.worker("c")
        self.assertTrue(await first.app.leave())
        self.assertEqual((await second.request(PATH)).text, "c")
        self.assertTrue(await second.app.leave())
        with self.assertRaises(Conflict):
            await third.app.leave()

    async def test_what_a_worker_is_forwarding_outlasts_its_departure(self):
        release = self.held_view()
        _, second = await self.pair()
        socket = await second.open_socket(f"/rooms/{STAYING}")
        request = await self.hold(second, STAYING)
        self.assertTrue(await second.app.leave())
        await asyncio.sleep(3 * SILENCE_SECONDS)
        release.set()
        self.assertEqual((await request).text, "done")
        await self.assertEchoes(socket)

    async def test_a_worker_that_an_operator_has_removed_goes_on_forwarding(self):
        _, second = await self.pair()
        await self.client.remove_ring_node("b", ring=NAME)
        await eventually(lambda: owners_of(second)._worker.has_left)
        self.assertEqual((await second.request(PATH)).text, "a")
        await self.assertEchoes(await second.open_socket(PATH))
        self.assertEqual((await second.shut_down()).sent[1]["type"], "lifespan.shutdown.complete")

    async def test_a_worker_that_has_left_refuses_a_handshake_that_names_no_lease(self):
        _, second = await self.pair()
        self.assertTrue(await second.app.leave())
        await eventually(lambda: not owners_of(second).identity.lease)
        with self.assertRaises(SessionEnded):
            await owners_of(second).handler_for(hello_to("b", 0))

    async def test_a_worker_that_has_left_does_not_blame_the_cluster_for_a_stopped_owner(self):
        first, second = await self.pair()
        self.assertTrue(await second.app.leave())
        await first.shut_down()
        await eventually(lambda: not owners_of(second)._follower.state.processes)
        change_options(second, timeout=0.2)
        self.assertNotExecuted(await second.request(PATH), "its worker is not running")

    async def test_leave_returns_false_while_a_request_keeps_a_vnode(self):
        release = self.held_view()
        _, second = await self.pair()
        await self.hold(second)
        self.assertFalse(await second.app.leave(0.1))
        release.set()
        self.assertTrue(await second.app.leave())

    async def test_a_stopping_worker_serves_until_it_exits_and_requests_wait_for_its_restart(self):
        for lifespan in (self.lifespan, None):
            entry, owner = await self.pair(lifespan=lifespan)
            socket = await entry.open_socket(PATH)
            owner.signal()
            await a_moment()
            requests = [each.request(PATH) for each in (owner, entry) for _ in range(3)]
            self.assertEqual([(await each).text for each in requests], ["b"] * 6)
            self.assertEqual((await owner.request(f"/rooms/{STAYING}")).text, "a")
            await self.assertEchoes(socket)
            await owner.shut_down()
            await self.assertRestarted(socket)
            waiting = entry.request(PATH)
            await a_moment()
            self.assertEqual(waiting.sent, [])
            restarted = await self.worker("b")
            self.assertEqual((await waiting).text, "b")
            for each in (entry, restarted):
                await each.shut_down()

    async def test_a_request_for_a_stopped_owner_gets_503_after_the_timeout(self):
        first, second = await self.pair()
        for each in (first, second):
            await each.shut_down()
        entry = await self.worker("a", timeout=0.2)
        self.assertNotExecuted(await entry.request(PATH))
        self.assertEqual(self.calls, [])


class StartupTests(RingRouterTestCase):
    async def failure(self, name, **options):
        server = Server(self.ring_router(name, **options))
        self.servers.append(server)
        answer = await server.start()
        self.assertEqual(answer["type"], "lifespan.startup.failed")
        await asyncio.gather(server.lifespan.task, return_exceptions=True)
        return answer["message"]

    async def test_a_missing_ring_fails_the_startup_and_says_how_to_create_it(self):
        self.assertIn("uring ring size --ring rooms", await self.failure("a"))
        self.assertEqual((await (await self.worker("a")).request(PATH)).text, "a")

    @slow
    async def test_a_directory_in_use_fails_the_startup_and_names_the_option(self):
        worker = await self.worker("a")
        self.patch(stored_state, "LOCK_SECONDS", 0.2)
        impatient = {"shutdown_timeout": 0, "timeout": 0.01}
        self.assertIn("not --workers 2", await self.failure("a", **impatient))
        self.assertEqual((await worker.request(PATH)).text, "a")

    @slow
    async def test_a_new_worker_waits_for_as_long_as_the_previous_one_may_take_to_stop(self):
        self.patch(stored_state, "LOCK_SECONDS", 0)
        previous = await self.worker("a")
        starting = asyncio.create_task(self.worker("a"))
        await eventually(lambda: "to release the directory" in self.log)
        await a_moment()
        await previous.shut_down()
        self.assertEqual((await (await starting).request(PATH)).text, "a")

    @slow
    async def test_a_root_of_another_worker_fails_the_startup(self):
        await self.worker("a")
        self.assertIn("its own root", await self.failure("b", storage=self.storages["a"]))

    @slow
    async def test_a_refused_join_fails_the_startup_with_advice(self):
        _, second = await self.pair()
        await second.shut_down()
        shutil.rmtree(self.base / "b")
        self.assertIn("uring ring abandon", await self.failure("b"))

    async def test_the_startup_waits_for_a_slow_join_if_the_cluster_has_responded(self):
        self.patch(ring_owners, "CONTACT_SECONDS", 0)
        client = Client(self.endpoint)
        await client.get("anything")
        self.assertIn("uring ring size", await self.failure("a", client=client))

    @slow
    async def test_after_a_join_is_refused_in_the_background_requests_fail_without_waiting(self):
        async def refuse(membership):
            await membership._resources.follower.read()  # fails until the cluster is reachable
            raise JoinRefused("the directory is outdated")

        await self.worker("a")
        self.patch(Membership, "start", refuse)
        self.patch(ring_owners, "CONTACT_SECONDS", 0.05)
        proxy = self.enterContext(TcpProxy(int(self.endpoint.rpartition(":")[2])))
        with proxy.down():
            client = Client(f"{HOST}:{proxy.port}", timeout=1)
            worker = await self.worker("b", client=client, timeout=NEVER)
        self.assertNotExecuted(await worker.request(PATH), "not joined")
        self.assertIn("cannot join: the directory is outdated", self.log)

    async def test_a_worker_that_has_not_joined_takes_no_part_in_forwarding(self):
        self.patch(ring_owners, "CONTACT_SECONDS", 0.05)
        self.patch(ring_owners, "HANDSHAKE_SECONDS", 0)
        client = Client(f"{HOST}:{free_ports(1)[0]}")
        owners = owners_of(await self.serve(self.ring_router("a", client=client)))
        self.assertIsNone(owners.identity)
        with self.assertRaises(SessionEnded):
            await owners.handler_for(hello_to("a", 1))
        self.assertEqual(await owners.acquire(MOVING, Use(), False, 0), ring_owners.NOT_JOINED)
        with self.assertRaisesRegex(Unavailable, "has not joined$"):
            await owners.leave(0)

    async def test_without_a_cluster_only_requests_with_a_key_fail(self):
        self.patch(ring_owners, "CONTACT_SECONDS", 0.05)
        client = Client(f"{HOST}:{free_ports(1)[0]}")
        worker = await self.serve(self.ring_router("a", client=client, timeout=0.1))
        self.assertEqual((await worker.request("/health")).text, "a")
        self.assertNotExecuted(await worker.request(PATH), "not joined")
        self.assertNotExecuted(await worker.request(PATH), "uring up -- COMMAND")
        with self.assertRaises(Unavailable):
            await worker.app.leave()
        self.assertEqual((await worker.shut_down()).sent[1]["type"], "lifespan.shutdown.complete")

    @slow
    async def test_a_worker_joins_once_its_cluster_is_reachable(self):
        self.patch(ring_owners, "CONTACT_SECONDS", 0.05)
        proxy = self.enterContext(TcpProxy(int(self.endpoint.rpartition(":")[2])))
        with proxy.down():
            worker = await self.worker(client=Client(f"{HOST}:{proxy.port}", timeout=1))
            request = worker.request(PATH)
            await a_moment()
        self.assertEqual((await request).text, "a")

    @slow
    async def test_a_request_for_an_owner_without_a_lease_is_served_once_that_has_joined(self):
        proxy = self.enterContext(TcpProxy(int(self.endpoint.rpartition(":")[2])))
        entry = await self.worker("a")
        owner = await self.worker("b", client=Client(f"{HOST}:{proxy.port}"))
        await self.moved(owner)
        await entry.request(PATH)  # opens a connection under the first lease
        lease = owners_of(owner).lease.id
        with proxy.down():
            owners_of(owner)._membership.end_session("on purpose")
            request = entry.request(PATH, "POST")
            await a_moment()
            await self.client.revoke(lease)
            await eventually(lambda: not owner.app._worker()._inbound)
        self.assertEqual((await request).text, "b")
