"""Open blocks delay only their own vnode's move, and steady traffic does not prevent it."""

from tests.client.named_rings.scenario import Scenario, enter
from tests.selection import slow
from uring.client.named_rings.calls import RingCalls
from uring.errors import Unavailable

SIZE = 8
MOVING = range(SIZE // 2, SIZE)
LAST = SIZE - 1


class DrainTests(Scenario):
    size = SIZE

    def setUp(self):
        super().setUp()
        self.worker = self.result(self.joining(self.a, parallel=1).__aenter__())
        self.process = self.a.process
        self.failures = []

    async def block(self, vnode, seconds, timeout=1.0, inner=None):
        try:
            async with self.worker.serving(vnode=vnode, timeout=timeout):
                await self.process.sleep(seconds)
                if inner is not None:
                    await self.block(inner, 0.7, timeout)
        except Unavailable as error:
            self.failures.append(error)

    def keep_busy(self, interval, *arguments, **options):
        async def send():
            while True:
                self.begin(self.block(*arguments, **options))
                await self.process.sleep(interval)

        self.begin(send())
        self.run_for(0.01)

    @slow
    def test_a_vnode_moves_under_steady_requests_and_fails_none(self):
        self.keep_busy(0.1, LAST, 0.7)
        self.start(self.b)
        self.settle()
        self.assertEqual(self.failures, [])

    @slow
    def test_a_transfer_takes_its_slot_back_after_a_long_drain(self):
        self.keep_busy(0.1, LAST, 1.5, timeout=10.0)
        self.start(self.b)
        self.until(lambda: len(self.b.vnodes) == len(MOVING) - 1)
        self.until(lambda: LAST in self.worker._resources.storage.busy)
        self.assertEqual(len(self.worker._membership.reconciler._handoffs._active), 1)

    @slow
    def test_steady_nested_blocks_do_not_keep_their_vnode_from_moving(self):
        self.keep_busy(0.1, 0, 0.01, inner=LAST)
        self.start(self.b)
        self.settle()

    @slow
    def test_a_nested_block_enters_while_the_handoff_waits_for_the_outer_one(self):
        self.keep_busy(0.1, LAST, 0.5, timeout=5.0, inner=LAST)
        self.start(self.b)
        self.settle()
        self.assertEqual(self.failures, [])

    @slow
    def test_a_long_block_is_reported_and_delays_no_request(self):
        self.begin(self.block(LAST, 20.0))
        self.keep_busy(0.1, LAST, 0.0, timeout=0.15)
        self.start(self.b)
        self.run_for(15.0)
        self.assertEqual((self.failures, self.b.vnodes), ([], {*MOVING} - {LAST}))
        self.assertTrue(self.logged("a serving block is still open"))
        self.settle()

    @slow
    def test_a_drain_that_its_connection_ends_is_not_blamed_on_the_blocks(self):
        self.begin(self.block(LAST, 20.0))
        self.start(self.b)
        self.until(lambda: self.worker._resources.gates.is_draining(LAST))
        for stream in self.process.streams:
            stream.reset()
        self.run_for(0.02)
        self.assertFalse(self.worker._membership.reconciler._handoffs._drains.goes_alone(LAST))

    @slow
    def test_a_long_drain_does_not_delay_other_handoffs(self):
        for vnode in MOVING:
            self.keep_busy(1.0, vnode, 20.0, timeout=0.1)
        self.start(self.b)
        self.run_for(70.0)  # each drain now takes several seconds
        self.until(lambda: any(map(self.worker._resources.gates.is_draining, MOVING)))
        self.start(self.c)
        self.run_for(2.0)
        self.assertTrue(self.c.vnodes)


class RefusalTests(Scenario):
    @slow
    def test_requests_for_a_dead_worker_share_one_read_of_the_ring(self):
        self.start_filled(self.a, self.b)
        (vnode, *_) = self.b.vnodes
        self.stop(self.b)
        self.run_for(1.0)
        reads = []
        read = RingCalls.read
        self.patch(RingCalls, "read", lambda calls: reads.append(calls) or read(calls))
        for _ in range(50):
            self.assert_fails(Unavailable, "not running", enter(self.a.worker, vnode))
        self.assertEqual(len(reads), 1)

    def test_a_wait_ends_with_its_client(self):
        waiting = self.begin(self.ring.wait())
        self.run_for(1.0)
        self.result(self.operator.client.close())
        self.assertRaises(Unavailable, self.finish, waiting)
