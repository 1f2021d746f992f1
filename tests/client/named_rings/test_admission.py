"""When a ``serving`` block waits, and when it reads the ring before it is refused."""

from msgspec.structs import replace

from tests.client.named_rings.copy_scenario import CopyScenario
from tests.client.named_rings.scenario import enter
from tests.selection import slow
from uring.client.named_rings.errors import NotOwner
from uring.client.named_rings.follower import OwnerTable
from uring.errors import Unavailable

OWN = 0
FOREIGN = 3


class AdmissionTests(CopyScenario):
    def setUp(self):
        super().setUp()
        self.enter(self.a)
        self.enter(self.b)
        self.settle()
        self.run_for(0.5)

    @property
    def resources(self):
        return self.a.worker._resources

    def assert_waits(self, vnode, text="is not ready"):
        self.assert_fails(Unavailable, text, enter(self.a.worker, vnode, timeout=0.1))

    @slow
    def test_a_block_waits_for_an_arriving_vnode(self):
        self.resources.vnode_tasks.expect([FOREIGN])
        self.assert_waits(FOREIGN)

    @slow
    def test_a_block_waits_while_the_ring_is_unknown_or_has_another_size(self):
        follower = self.resources.follower
        record = follower.state.record
        larger = replace(follower.state, record=replace(record, runs=record.runs * 2))
        for name, value in ("state", None), ("owners", None), ("owners", OwnerTable(larger)):
            changed = self.patch(follower, name, value)
            self.assert_waits(FOREIGN)
            changed.restore()

    @slow
    def test_a_timeout_names_the_open_blocks_that_delay_a_move(self):
        self.resources.gates.drain(OWN)
        self.assert_waits(OWN, "its open blocks have not ended")

    def test_a_redirect_needs_no_read_of_the_ring(self):
        self.patch(self.resources.follower, "read", None)
        self.assert_fails(NotOwner, "'b'", enter(self.a.worker, FOREIGN))

    @slow
    def test_a_second_exit_of_a_block_is_harmless(self):
        block = self.a.worker.serving(vnode=OWN)
        self.result(block.__aenter__())
        for _ in range(2):
            self.result(block.__aexit__(None, None, None))
        self.assertTrue(self.resources.gates.is_idle(OWN))
