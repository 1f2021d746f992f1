"""An entry's connections to a fake worker, on a simulated clock."""

import asyncio
import math
from types import SimpleNamespace
from unittest.mock import AsyncMock

from tests.client.routers.fake_stream import (
    SimulatedClockTestCase,
    Stream,
    encoded,
    pass_time,
    settle,
)
from uring.client.routers import pools
from uring.client.routers.links import SILENCE_SECONDS, Goodbye, Ping, Wanted
from uring.client.routers.owners import Identity, Peer
from uring.client.routers.pools import CHECK_SECONDS, Pools
from uring.client.routers.refusal import EXITED, UNREACHABLE
from uring.client.workers.channel import HANDSHAKE_SECONDS
from uring.client.workers.errors import StepFailed, StepTimedOut
from uring.client.workers.joining import GRACE_SECONDS
from uring.client.workers.port import WRONG_ADDRESS
from uring.utils.runtime.errors import unreachable

PEER = Peer("b", 2, "worker:1")
PATIENCE = 20.0


class Problem:
    detail = ""

    def report(self, detail):
        self.detail = detail

    def resolve(self):
        self.detail = ""


class PeerStream(Stream):
    """Its other end is the test's worker."""

    def __init__(self, channel, worker):
        super().__init__()
        self._channel = channel
        self._worker = worker

    def write(self, data):
        super().write(data)
        if data == encoded(Ping()) and self._worker.answers_pings:
            asyncio.get_running_loop().call_soon(self._channel.data_received, data)


class PoolTestCase(SimulatedClockTestCase):
    def prepare(self):
        loop = asyncio.get_running_loop()
        self.is_reachable = True
        self.answers_pings = True
        self.may_connect = asyncio.Event()
        self.may_connect.set()
        self.handshakes = 0
        self.streams = []
        self.trusted = []
        self.problem = Problem()
        self.accepts = AsyncMock(return_value=False)
        self.patch(pools, "_accepts_connections", self.accepts)
        self.patch(pools, "connect", self.connect)
        self.patch(pools, "Problem", lambda *arguments, **options: self.problem)
        self.owners = SimpleNamespace(
            kind="ring",
            subject="the worker",
            network=SimpleNamespace(trust=self.trusted.append),
            identity=Identity("rooms", "a", 1, b"secret"),
            patience=PATIENCE,
        )
        runtime = SimpleNamespace(seconds=loop.time, spawn=loop.create_task)
        self.context = SimpleNamespace(runtime=runtime, ca=None)
        self.pools = Pools(self.context, self.owners)
        self.pool = self.pools.of(PEER)

    async def connect(self, runtime, network, address, channel, **credentials):
        self.handshakes += 1
        await self.may_connect.wait()
        if not self.is_reachable:
            raise StepFailed("the connection was refused")
        self.streams.append(PeerStream(channel, self))
        channel.connection_made(self.streams[-1])

    def opening(self):
        return asyncio.create_task(self.pool.open(CHECK_SECONDS / 2))

    async def open(self):
        opening = self.opening()
        await settle()
        return opening.result()

    @property
    def is_failing(self):
        return self.pool.failing_since < math.inf


class ConnectionTests(PoolTestCase):
    async def test_a_connection_is_reused_by_one_exchange_at_a_time(self):
        link = await self.open()
        self.pool.put_back(link, True)
        self.assertIs(await self.open(), link)
        self.assertIsNone(self.pool.take_idle())

    async def test_an_entry_without_credentials_does_not_connect(self):
        self.owners.identity = None
        self.assertIsNone(await self.open())
        self.assertEqual(self.handshakes, 0)

    async def test_no_handshake_begins_after_the_workers_lease_has_ended(self):
        self.pools.cut(PEER.lease)
        self.assertIsNone(await self.open())
        self.assertEqual(self.handshakes, 0)

    async def test_a_handshake_that_outlasts_the_workers_lease_yields_no_connection(self):
        self.may_connect.clear()
        opening = self.opening()
        await settle()
        self.pools.cut(PEER.lease)
        self.may_connect.set()
        await settle()
        self.assertIsNone(opening.result())
        self.assertTrue(self.streams[0].is_aborted)

    async def test_a_connection_is_not_reused_after_a_goodbye_during_its_exchange(self):
        link = await self.open()
        link.data_received(encoded(Goodbye()))
        self.pool.put_back(link, True)
        self.assertTrue(link.is_closed)
        self.assertIsNone(self.pool.take_idle())

    async def test_an_idle_connection_is_closed_by_a_goodbye(self):
        link = await self.open()
        self.pool.put_back(link, True)
        link.data_received(encoded(Goodbye()))
        self.assertTrue(link.is_closed)
        self.assertIsNone(self.pool.take_idle())

    async def test_the_end_of_a_lease_cuts_idle_and_active_connections(self):
        idle = await self.open()
        active = await self.open()
        self.pool.put_back(idle, True)
        self.pools.cut(PEER.lease)
        self.assertEqual((idle.is_closed, active.is_closed), (True, False))
        await pass_time(SILENCE_SECONDS)
        self.assertTrue(active.is_closed)


class ExitTests(PoolTestCase):
    async def ping(self, error):
        patch = self.patch(pools, "connect", AsyncMock(side_effect=error))
        refusal = await self.pool.ping()
        patch.restore()
        return refusal

    async def test_a_refused_connection_shows_an_exit_but_a_timeout_does_not(self):
        for cause, refusal in ((ConnectionRefusedError(), EXITED), (TimeoutError(), UNREACHABLE)):
            error = StepFailed()
            error.__cause__ = unreachable(PEER.address, cause)
            error.__cause__.__cause__ = cause
            self.assertEqual(await self.ping(error), refusal)

    async def test_another_worker_at_the_address_shows_an_exit_but_a_wrong_secret_does_not(self):
        self.assertEqual(await self.ping(StepFailed(WRONG_ADDRESS)), EXITED)
        self.assertEqual(await self.ping(StepFailed("it does not know the secret")), UNREACHABLE)

    async def test_a_request_that_gives_up_does_not_inherit_an_earlier_exit(self):
        await self.ping(StepFailed(WRONG_ADDRESS))
        self.may_connect.clear()
        opening = self.opening()
        await pass_time(CHECK_SECONDS / 2)
        self.assertEqual((opening.result(), self.pool.refusal), (None, UNREACHABLE))

    async def test_a_ping_says_whether_it_was_answered(self):
        for self.answers_pings, refusal in ((True, None), (False, UNREACHABLE)):
            pinging = asyncio.create_task(self.pool.ping())
            await pass_time(HANDSHAKE_SECONDS)
            self.assertEqual(pinging.result(), refusal)


class MonitoringTests(PoolTestCase):
    async def test_a_worker_that_sends_data_is_not_pinged(self):
        link = await self.open()
        for _ in range(3):
            link.data_received(encoded(Wanted()))
            await pass_time(CHECK_SECONDS)
        self.assertEqual(self.handshakes, 1)

    async def test_a_silent_exchange_goes_on_while_its_worker_answers_pings(self):
        link = await self.open()
        await pass_time(2 * PATIENCE)
        self.assertFalse(link.is_closed)
        self.assertFalse(self.is_failing)

    async def test_a_silent_exchange_is_cut_if_its_worker_cannot_be_reached(self):
        link = await self.open()
        self.is_reachable = False
        await pass_time(PATIENCE)
        self.assertFalse(link.is_closed)
        await pass_time(2 * CHECK_SECONDS)
        self.assertTrue(link.is_closed)

    async def test_a_worker_is_checked_after_a_request_has_given_up_on_its_handshake(self):
        self.may_connect.clear()
        opening = self.opening()
        await pass_time(CHECK_SECONDS / 2)
        self.assertIsNone(opening.result())
        self.assertFalse(self.is_failing)
        self.is_reachable = False
        self.may_connect.set()
        await pass_time(CHECK_SECONDS)
        self.assertTrue(self.is_failing)

    async def test_an_unreachable_worker_is_reported_and_recovers_without_any_request(self):
        self.is_reachable = False
        self.assertIsNone(await self.open())
        self.assertEqual(self.problem.detail, "")
        await pass_time(GRACE_SECONDS + CHECK_SECONDS)
        self.assertIn("'b' at worker:1: the connection was refused", self.problem.detail)
        self.is_reachable = True
        await pass_time(CHECK_SECONDS)
        self.assertEqual(self.problem.detail, "")
        self.assertFalse(self.is_failing)

    async def test_a_worker_that_accepts_connections_but_times_out_is_silent_and_no_problem(self):
        self.answers_pings = False
        await self.open()

        async def time_out(*arguments, **credentials):
            await asyncio.sleep(HANDSHAKE_SECONDS)
            raise StepTimedOut("timeout")

        patch = self.patch(pools, "connect", time_out)
        await pass_time(3 * HANDSHAKE_SECONDS)
        self.assertEqual((self.pools.silent_peers(), bool(self.problem.detail)), ([], True))
        for self.accepts.return_value in (True, False):  # its backlog fills up
            await pass_time(2 * HANDSHAKE_SECONDS)
            self.assertEqual((self.pools.silent_peers(), self.problem.detail), (["b"], ""))
        patch.restore()
        self.answers_pings = True
        await pass_time(2 * HANDSHAKE_SECONDS)
        self.assertEqual(self.pools.silent_peers(), [])

    async def test_a_worker_that_refuses_the_handshake_is_not_silent(self):
        self.accepts.return_value = True
        self.is_reachable = False
        await self.open()
        await pass_time(GRACE_SECONDS + CHECK_SECONDS)
        self.assertEqual((self.pools.silent_peers(), bool(self.problem.detail)), ([], True))

    async def test_a_worker_whose_refusal_is_slow_is_not_silent(self):
        async def refuse(*arguments, **credentials):
            await asyncio.sleep(HANDSHAKE_SECONDS - 1)
            raise StepFailed("the connection was closed")

        self.accepts.return_value = True
        self.patch(pools, "connect", refuse)
        self.opening()
        await pass_time(GRACE_SECONDS + 2 * HANDSHAKE_SECONDS)
        self.assertEqual((self.pools.silent_peers(), bool(self.problem.detail)), ([], True))

    async def test_a_worker_that_ignores_a_ping_counts_as_failing(self):
        self.answers_pings = False
        await self.open()
        await pass_time(CHECK_SECONDS + HANDSHAKE_SECONDS)
        self.assertTrue(self.is_failing)

    async def test_an_answered_ping_on_an_old_connection_ends_a_failure(self):
        link = await self.open()
        self.is_reachable = False
        await self.open()
        self.pool.put_back(link, True)
        self.assertTrue(self.is_failing)
        await pass_time(CHECK_SECONDS)
        self.assertFalse(self.is_failing)


class TrustTests(PoolTestCase):
    async def test_a_connection_trusts_a_ca_that_was_found_after_the_pool_was_created(self):
        self.context.ca = "ca.pem"
        await self.open()
        self.assertEqual(self.trusted, ["ca.pem"])
