"""Named rings, with each class of the client."""

import contextlib
import socket
import threading
import time
from functools import partial

from contrib.certificates import Authority
from contrib.cluster import free_ports
from tests.client.all_classes.base import for_all_classes
from tests.client.all_classes.flavours import Sync
from tests.client.all_classes.on_etcd import OnEtcd
from tests.client.all_classes.ring_fixture import (
    ALL,
    SIZE,
    AsyncPieces,
    Pieces,
    RingFixture,
    content,
)
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import Conflict, LockLost, NotFound, NotOwner, Unavailable
from uring.client.named_rings import handoff_sender
from uring.client.named_rings import stored_state as directory_module
from uring.client.workers.channel import PIECE_BYTES_MAX
from uring.core.recipes.partitions import partition_number


@for_all_classes()
class RingTests(RingFixture):
    @slow
    def test_data_follows_its_vnodes_through_a_join_and_a_departure(self):
        self.new_ring()
        first, first_data = self.start_filled()
        self.assertEqual(first.vnodes, ALL)
        token = self.ring.owner(vnode=SIZE - 1).token
        second_data = Pieces()
        second = self.start_worker("b", second_data)
        self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assertEqual((len(first.vnodes), first.vnodes | second.vnodes), (SIZE // 2, ALL))
        self.assertEqual(
            (set(first_data.data), set(second_data.data)), (first.vnodes, second.vnodes)
        )
        owner = self.assertRaises(NotOwner, self.enter, first, vnode=SIZE - 1).owner
        self.assertEqual((owner.name, owner.value, owner.number), ("b", "at b", SIZE - 1))
        self.assertGreater(owner.token, token)
        self.assertEqual(self.ring.owner(vnode=SIZE - 1), owner)

        self.assertTrue(first.leave(WAIT_SECONDS))
        self.assertEqual((first.has_left, second.has_left), (True, False))
        self.assert_intact(second_data)
        self.assertEqual(first_data.data, {})
        self.assertEqual(self.assertRaises(NotOwner, self.enter, first, key="k").owner.name, "b")
        self.assertEqual(self.enter(second, key="k"), partition_number("k", SIZE))
        self.assertRaises(Conflict, second.leave)
        self.assertEqual(self.enter(second, vnode=0), 0)

    @slow
    def test_a_new_directory_is_refused_if_its_storage_has_data(self):
        self.new_ring()
        self.start_worker("a")
        pieces = Pieces()
        pieces.data[5] = content(5)
        self.assertIn("vnode 5", str(self.assertRaises(Conflict, self.start_worker, "b", pieces)))
        self.assertEqual(pieces.data, {5: content(5)})

    def test_a_ring_is_created_once_and_keeps_its_settings(self):
        self.assertRaises(NotFound, self.client.ring("none").owner, "key")
        self.new_ring()
        self.ring.create(SIZE)
        self.assertRaises(Conflict, self.ring.create, SIZE + 1)
        self.assertRaises(Conflict, self.ring.create, SIZE, hold=False)
        self.assertEqual((self.ring.size, self.ring.owner("key")), (SIZE, None))
        self.assertEqual(self.ring.number("key"), partition_number("key", SIZE))

    @slow
    def test_invalid_arguments_are_refused_before_anything_is_stored(self):
        self.new_ring()
        for name in ("mring", "", "a/b"):
            self.assertRaises(ValueError, self.client.ring, name)
        for address in ("0.0.0.0:9001", "[::]:9001", "0:9001"):
            self.assertIn(
                "advertise", str(self.assertRaises(ValueError, self.join, "a", listen=address))
            )
            self.assertRaises(ValueError, self.join, "a", advertise=address)
        self.assertRaises(ValueError, self.join, "a", listen="9001")
        self.assertRaises(ValueError, self.join, "a", client=self.new_client("https://localhost:1"))
        self.assertRaises(ValueError, self.start_worker, "a", directory=None)
        other_kind = AsyncPieces(None, None) if isinstance(self.flavour, Sync) else Pieces()
        for storage in (object(), other_kind):
            self.assertRaises(TypeError, self.ring.join, storage, worker="a", directory="d")
        (summary,) = [each for each in self.client.all_rings() if each["name"] == self.ring_name]
        self.assertEqual((summary["workers"], list(self.volume.iterdir())), ([], []))

    @slow
    def test_a_directory_serves_only_its_own_worker(self):
        self.new_ring()
        directory = self.volume / "a"
        self.patch(directory_module, "LOCK_SECONDS", 0.2)
        with self.join("a") as worker:
            self.assertIn(
                "in use",
                str(self.assertRaises(Conflict, self.start_worker, "b", directory=directory)),
            )
            self.assertEqual(self.enter(worker, vnode=0), 0)
        self.assertRaises(Unavailable, self.enter, worker, vnode=0)
        self.assertIn(
            "belongs to",
            str(self.assertRaises(Conflict, self.start_worker, "b", directory=directory)),
        )
        error = self.assertRaises(Conflict, self.start_worker, "a", directory=self.volume / "empty")
        self.assertIn("uring ring abandon", str(error))
        self.assertEqual(self.start_worker("a").vnodes, ALL)

    @slow
    def test_an_abandoned_worker_loses_its_vnodes_and_cannot_return(self):
        self.new_ring()
        first, first_data = self.start_filled()
        with self.join("b") as second:
            self.assertTrue(self.ring.wait(WAIT_SECONDS))
            moved = second.vnodes
            self.assertRaises(Conflict, self.ring.abandon, "b")
        self.wait_until(lambda: self.ring.owner(vnode=min(moved)) is None)
        first_data.data[min(moved)] = [b"stale"]
        self.assertEqual(self.ring.abandon("b"), len(moved))
        self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assertEqual((first.vnodes, set(first_data.data)), (ALL, ALL - moved))
        self.assertIn("abandoned", str(self.assertRaises(Conflict, self.start_worker, "b")))

    @slow
    def test_a_block_fails_if_the_lease_ends_while_it_is_open(self):
        self.new_ring()
        before = {each["id"] for each in self.client.all_leases()}
        worker = self.start_worker("a")
        (lease,) = {each["id"] for each in self.client.all_leases()} - before
        with self.assertRaises(LockLost), worker.serving(vnode=0):
            self.client.revoke(lease)
            self.wait_until(lambda: {each["id"] for each in self.client.all_leases()} - before)
        self.assertEqual(self.enter(worker, vnode=0), 0)

    @slow
    def test_a_vnode_that_cannot_be_sent_is_reported_and_holds_up_no_other(self):
        self.new_ring()
        client = self.new_client()
        first, first_data = self.start_filled(client=client, parallel=1)
        stuck = SIZE // 2
        first_data.data[stuck] = [bytes(PIECE_BYTES_MAX + 1)]
        second_data = Pieces()
        second = self.start_worker("b", second_data)
        self.wait_for_notice(client, "too large")
        self.wait_until(lambda: len(second.vnodes) == SIZE // 2 - 1)
        self.assertFalse(self.ring.wait(0))
        with first.serving(vnode=stuck):
            first_data.data[stuck] = content(stuck)
        self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assert_intact(first_data, second_data)
        self.wait_until(lambda: not client.health().notices)

    @slow
    def test_both_ends_make_requests_wait_while_a_vnode_moves(self):
        self.new_ring()
        first, _ = self.start_filled()
        second_data = Pieces()
        may_load = threading.Event()
        second_data.before, loading = self.blocked_until(may_load, ("load", SIZE // 2))
        second = self.start_worker("b", second_data)
        self.assertTrue(loading.wait(WAIT_SECONDS))
        for worker in (first, second):
            self.assertRaises(Unavailable, self.enter, worker, vnode=SIZE // 2, timeout=0.05)
        at_sender = self.in_thread(partial(self.enter, first, vnode=SIZE // 2))
        at_target = self.in_thread(partial(self.enter, second, vnode=SIZE // 2))
        may_load.set()
        self.assertEqual(at_sender.exception(WAIT_SECONDS).owner.name, "b")
        self.assertEqual(at_target.result(WAIT_SECONDS), SIZE // 2)

    @slow
    def test_a_request_waits_while_its_worker_joins(self):
        self.new_ring(hold=False)
        successor = self.join("a", directory=None)

        def is_joining():
            refusals = RuntimeError, Unavailable
            error = self.assertRaises(refusals, self.enter, successor, vnode=1, timeout=0)
            return isinstance(error, Unavailable)

        self.assertRaises(RuntimeError, self.enter, successor, vnode=1)
        with self.join("a"):
            joining = self.in_thread(partial(self.stack.enter_context, successor))
            self.wait_until(is_joining)
            request = self.in_thread(partial(self.enter, successor, vnode=1))
            self.assertRaises(Unavailable, self.enter, successor, vnode=1, timeout=0.1)
        self.assertEqual(request.result(WAIT_SECONDS), 1)
        joining.result(WAIT_SECONDS)

    @slow
    def test_an_open_block_delays_its_handoff_and_admits_further_blocks(self):
        self.new_ring()
        first, first_data = self.start_filled()
        second_data = Pieces()
        with first.serving(vnode=SIZE - 1):
            second = self.start_worker("b", second_data)
            self.wait_until(lambda: len(second.vnodes) == SIZE // 2 - 1)
            self.assertEqual(self.enter(first, vnode=SIZE - 1, timeout=0.2), SIZE - 1)
        self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assert_intact(first_data, second_data)

    @slow
    def test_data_never_goes_to_an_address_that_leads_to_another_worker(self):
        self.new_ring()
        client = self.new_client()
        (port,) = free_ports(1)
        address = f"127.0.0.1:{port}"
        first, first_data = self.start_filled(client=client, listen=address)
        self.start_worker("b", advertise=address)
        self.wait_for_notice(client, "leads to another worker")
        for junk in (b"GET / HTTP/1.1\r\n\r\n", b"\xff" * 64, b"\xff\xff\xff\xff\0\0\0\1\xc1"):
            with socket.create_connection(("127.0.0.1", port), WAIT_SECONDS) as stranger:
                stranger.sendall(junk)
                with contextlib.suppress(ConnectionResetError):
                    self.assertLess(len(stranger.makefile("rb").read()), 100)
        self.assertEqual(first.vnodes, ALL)
        self.assert_intact(first_data)

    @slow
    def test_a_sender_stops_reporting_a_target_that_has_exited(self):
        self.new_ring()
        client = self.new_client()
        self.start_filled(client=client)
        with self.join("b", advertise=f"127.0.0.1:{free_ports(1)[0]}"):
            self.wait_for_notice(client, "transfers to 'b'")
        self.wait_until(lambda: not client.health().notices)

    @slow
    def test_vnodes_move_over_tls(self):
        self.new_ring()
        authority = Authority.create(self.volume / "authority")
        cert = authority.issue("worker", "127.0.0.1")
        options = {"cert": cert, "key": cert.with_suffix(".key")}
        first, second = (self.new_client(f"http://{self.node}", ca=authority.path) for _ in "ab")
        _, first_data = self.start_filled(client=first, **options)
        second_data = Pieces()
        self.start_worker("b", second_data, second, **options)
        self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assertEqual(len(second_data.data), SIZE // 2)
        self.assert_intact(first_data, second_data)

    @slow
    def test_a_worker_without_a_directory_hands_over_as_it_exits(self):
        self.new_ring(hold=False)
        second_data = Pieces()
        first_data = Pieces()
        first_data.data = {vnode: content(vnode) for vnode in ALL}
        with self.join("a", first_data, directory=None):
            second = self.start_worker("b", second_data, directory=None)
        self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assertEqual(second.vnodes, ALL)
        self.assert_intact(second_data)

    @slow
    def test_without_hold_the_others_take_over_from_a_dead_worker(self):
        self.new_ring(hold=False)
        with self.join("a"):
            second = self.start_worker("b")
        self.wait_until(lambda: second.vnodes == ALL)

    @slow
    def test_a_name_that_is_in_use_is_refused_after_its_ttl(self):
        self.new_ring()
        first = self.start_worker("a", ttl=3)
        error = self.assertRaises(Conflict, self.start_worker, "a", directory=self.volume / "other")
        self.assertIn("another process", str(error))
        self.assertEqual(self.enter(first, vnode=0), 0)

    @slow
    def test_a_hanging_load_is_reported_and_holds_up_no_other_vnode(self):
        self.new_ring()
        client = self.new_client()
        first, first_data = self.start_filled(client=client, parallel=1)
        second_data = Pieces()
        may_load = threading.Event()
        second_data.before, _ = self.blocked_until(may_load, ("load", SIZE - 2))
        second = self.start_worker("b", second_data)
        self.wait_until(lambda: len(second.vnodes) == SIZE // 2 - 1)
        self.wait_for_notice(client, "load has not returned")
        self.assertEqual(self.enter(first, vnode=SIZE - 2), SIZE - 2)
        may_load.set()
        self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assert_intact(first_data, second_data)

    @slow
    def test_a_target_whose_storage_hangs_holds_up_no_other_target(self):
        self.new_ring(size=256)
        first_data = Pieces()
        first_data.data = {vnode: [b"data"] for vnode in range(256)}
        self.start_worker("a", first_data, parallel=1)
        hanging = Pieces()
        may_load = threading.Event()
        hanging.before = lambda method, vnode: method == "load" and may_load.wait()
        self.start_worker("b", hanging)
        third = self.start_worker("c")
        self.stack.callback(may_load.set)
        self.wait_until(lambda: len(third.vnodes) == 85, "c has its share")

    @slow
    def test_a_batch_ends_early_if_its_vnodes_are_far_larger_than_the_previous_ones(self):
        self.new_ring(size=64)
        large = range(56, 60)
        first_data = Pieces()
        first_data.data = {vnode: [b"data"] for vnode in large}
        self.patch(handoff_sender, "CLOSED_SECONDS_MAX", handoff_sender.CLOSED_SECONDS)

        def dump_slowly(method, vnode):
            if method == "dump" and vnode in large:
                time.sleep(2 * handoff_sender.CLOSED_SECONDS)

        first_data.before = dump_slowly
        self.start_worker("a", first_data, parallel=1)
        second_data = Pieces()
        self.start_worker("b", second_data)
        self.assertTrue(self.ring.wait(WAIT_SECONDS))
        commits = {self.ring.owner(vnode=vnode).token for vnode in large}
        self.assertEqual(len(commits), len(large))
        self.assertEqual(second_data.data, {vnode: [b"data"] for vnode in large})

    @slow
    def test_a_load_that_returns_unfinished_work_costs_no_data(self):
        self.new_ring()
        client = self.new_client()
        first, first_data = self.start_filled(client=client)
        lazy = Pieces()
        lazy.load = lambda vnode, piece: (each for each in ())
        self.start_worker("b", lazy)
        self.wait_for_notice(client, "its work is not done")
        self.assertEqual(self.enter(first, vnode=SIZE - 1), SIZE - 1)
        self.assert_intact(first_data)


@for_all_classes(base=OnEtcd)
class RingOnEtcdTests(RingFixture):
    test_data_moves = RingTests.test_data_follows_its_vnodes_through_a_join_and_a_departure
    test_abandon = RingTests.test_an_abandoned_worker_loses_its_vnodes_and_cannot_return
