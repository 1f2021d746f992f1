"""etcd's services Lock and Election."""

from typing import Any

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.server.api.etcd.base import EtcdTestCase, b64
from tests.server.api.etcd.watch_support import FakeStream
from tests.support.commands import get
from tests.support.fake_engine import FakeEngine
from uring.core.engine.requests import read, write
from uring.core.etcd_protocol import messages as m
from uring.core.keyspace import keys
from uring.core.keyspace.commands import DeleteRange, Grant, Put, Revoke
from uring.errors import DiskFull, NoLeader, OutcomeUnknown, Unauthorized
from uring.server.api.etcd import locks
from uring.server.api.etcd.errors import EtcdError
from uring.server.api.etcd.lease import revoke


class LockTestCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.engine = FakeEngine(clock=self.clock)
        for lease in (7, 8, 9):
            self.result(write(self.engine, Grant(10_000, lease)))

    def result(self, call: Any) -> Any:
        return self.successResultOf(Deferred.fromCoroutine(call))

    def error(self, call: Any) -> str:
        return str(self.failureResultOf(Deferred.fromCoroutine(call), EtcdError).value)

    def lock(self, lease: int) -> Deferred[m.LockResponse]:
        request = m.LockRequest(name=b"jobs", lease=lease)
        return Deferred.fromCoroutine(locks.lock(self.engine, request))

    def settle(self) -> None:
        """Let the hub send what it has."""
        for _ in range(5):
            self.clock.advance(0.1)

    def count_keys_read(self) -> list[int]:
        """Return a list that gets the number of keys that each later range query visits."""
        counts: list[int] = []
        query = self.engine.state_machine.query

        def counting(machine: Any, state: Any, asked: Any) -> Any:
            result = query(state, asked)
            counts.append(result.count)
            return result

        self.patch(type(self.engine.state_machine), "query", counting)
        return counts


class LockTests(LockTestCase):
    def test_order(self) -> None:
        """Clients get the lock in the order of their requests."""
        first, second, third = map(self.lock, (7, 8, 9))
        self.assertEqual(self.successResultOf(first).key, b"jobs/7")
        for key, waiting in ((b"jobs/7", second), (b"jobs/8", third)):
            self.settle()
            self.assertNoResult(waiting)
            self.result(locks.unlock(self.engine, m.UnlockRequest(key=key)))
            self.settle()
            self.successResultOf(waiting)

    def test_a_queue_that_exceeds_one_read_is_refused_instead_of_cut_short(self) -> None:
        for lease in (9, 8):  # the oldest key is the last one by name
            self.result(write(self.engine, Put(b"kjobs/%d" % lease, b"v" * 1000, lease)))
        self.patch(keys, "RANGE_BYTES_MAX", 900)
        waiting = self.lock(7)
        self.settle()
        self.assertIn("too much data", str(self.failureResultOf(waiting).value))

    def test_waiters_do_not_read_the_whole_queue(self) -> None:
        leases = range(10, 70)
        self.result(write(self.engine, *(Grant(10_000, lease) for lease in leases)))
        counts = self.count_keys_read()
        calls = list(map(self.lock, leases))
        for lease, call in zip(leases, calls, strict=True):
            self.settle()
            self.assertEqual(sum(each.called for each in calls), lease - 9)
            self.result(
                locks.unlock(self.engine, m.UnlockRequest(key=self.successResultOf(call).key))
            )
        self.assertLess(sum(counts), 10 * len(leases))

    def test_any_older_key_under_the_name_holds_the_lock(self) -> None:
        self.result(write(self.engine, Put(b"kjobs/some/data", b"")))
        waiting = self.lock(7)
        self.settle()
        self.assertNoResult(waiting)
        self.result(write(self.engine, DeleteRange(b"kjobs/some/data")))
        self.successResultOf(waiting)

    def test_a_key_that_is_created_again_waits_at_the_back(self) -> None:
        _, second, third = map(self.lock, (7, 8, 9))
        self.result(write(self.engine, DeleteRange(b"kjobs/8"), Put(b"kjobs/8", b"", 8), Revoke(7)))
        self.settle()
        self.successResultOf(third)
        self.assertNoResult(second)

    def test_disconnected(self) -> None:
        """A client that disconnects while it waits does not get the lock later."""
        self.lock(7)
        waiting = self.lock(8)
        waiting.cancel()
        self.failureResultOf(waiting, CancelledError)
        self.assertEqual(self.result(read(self.engine, get("jobs/8")))[0].items, ())
        self.assertEqual(len(self.engine.hub._all), 0)

    def test_reconnected(self) -> None:
        """A client gets the lock although the node notices late that its first request is over."""
        self.lock(7)
        lost, again = self.lock(8), self.lock(8)
        self.result(locks.unlock(self.engine, m.UnlockRequest(key=b"jobs/7")))
        lost.cancel()
        self.failureResultOf(lost, CancelledError)
        self.settle()
        self.successResultOf(again)
        self.assertEqual(len(self.result(read(self.engine, get("jobs/8")))[0].items), 1)

    def test_lease(self) -> None:
        """A lease is needed for as long as the client waits; without one, the client gets one."""
        self.assertIn("lease not found", str(self.failureResultOf(self.lock(6), EtcdError).value))
        self.lock(7)
        waiting = self.lock(8)
        self.result(write(self.engine, Revoke(8), Revoke(7)))
        self.settle()
        self.assertIn("lease not found", str(self.failureResultOf(waiting, EtcdError).value))
        self.successResultOf(self.lock(0))

    def test_no_leader(self) -> None:
        """A client that waits keeps its place while there is no leader."""
        first = self.successResultOf(self.lock(7))
        second = self.lock(8)
        access, self.engine.error = self.engine.access, NoLeader()
        access.is_current = False
        self.engine.hub.end(NoLeader())
        third = self.lock(9)
        access.is_current = False
        self.assertNoResult(second)
        access.is_current, self.engine.error = True, None
        access.is_current = True
        self.result(locks.unlock(self.engine, m.UnlockRequest(key=first.key)))
        self.settle()
        self.successResultOf(second)
        self.assertNoResult(third)

    def test_unknown_outcome(self) -> None:
        """A client whose key was perhaps stored stores it again."""
        self.engine.error = OutcomeUnknown()
        lock = self.lock(7)
        self.engine.error = None
        self.engine.access.is_current = True
        self.successResultOf(lock)

    def test_failure(self) -> None:
        """After another error, the key of the client is deleted."""
        self.lock(7)
        waiting = self.lock(8)
        self.engine.hub.end(Unauthorized())
        self.failureResultOf(waiting, Unauthorized)
        self.assertEqual(self.result(read(self.engine, get("jobs/8")))[0].items, ())

    def test_refused_again(self) -> None:
        """A client keeps its lock if it asks for it again, and this is refused."""
        self.successResultOf(self.lock(7))
        self.engine.error = DiskFull()
        again = self.lock(7)
        self.failureResultOf(again, DiskFull)
        self.engine.error = None
        self.assertEqual(len(self.result(read(self.engine, get("jobs/7")))[0].items), 1)


class RepetitionTests(LockTestCase):
    """A client gives up on a call, and repeats it with the same lease at another node."""

    def setUp(self) -> None:
        super().setUp()
        self.late: list[Any] = []

    def campaign(self, lease: int, value: bytes = b"") -> Deferred[m.CampaignResponse]:
        request = m.CampaignRequest(name=b"jobs", lease=lease, value=value)
        return Deferred.fromCoroutine(locks.campaign(self.engine, request))

    def stalled_and_cancelled(self) -> None:
        """Let a node get a call and its end.  Its commands wait for :meth:`resume`."""
        self.engine.holding = True
        self.cancel(self.campaign(8, b"late"))
        self.engine.holding = False
        self.late, self.engine.held[:] = list(self.engine.held), []

    def resume(self) -> None:
        while self.late:
            self.late.pop(0)()

    def cancel(self, call: Deferred[Any]) -> None:
        call.cancel()
        self.failureResultOf(call, CancelledError)

    def items(self) -> Any:
        return self.result(read(self.engine, get("jobs/8")))[0].items

    def test_first_call_has_created_the_key(self) -> None:
        self.engine.holding = True
        first = self.campaign(8)
        self.engine.held.pop(0)()
        self.engine.holding = False
        self.successResultOf(self.campaign(8))
        self.cancel(first)
        self.engine.release()
        self.assertEqual(len(self.items()), 1)

    def test_first_call_was_cancelled_before_it_created_the_key(self) -> None:
        self.stalled_and_cancelled()
        self.late.pop(0)()
        self.successResultOf(self.campaign(8))
        self.resume()
        self.assertEqual(len(self.items()), 1)

    def test_late_call_changes_nothing_for_a_holder(self) -> None:
        self.stalled_and_cancelled()
        self.successResultOf(self.campaign(8, b"new"))
        before = self.items()
        self.resume()
        self.assertEqual(self.items(), before)

    def test_late_call_after_the_release(self) -> None:
        self.stalled_and_cancelled()
        self.successResultOf(self.campaign(8))
        self.result(locks.unlock(self.engine, m.UnlockRequest(key=b"jobs/8")))
        self.resume()
        self.assertEqual(self.items(), ())

    def test_late_call_does_not_keep_a_waiter_that_gives_up(self) -> None:
        self.campaign(7)
        self.stalled_and_cancelled()
        second = self.campaign(8)
        self.resume()
        self.cancel(second)
        self.assertEqual(self.items(), ())

    def test_key_is_deleted_before_it_is_claimed(self) -> None:
        self.campaign(7)
        first = self.campaign(8)
        self.engine.holding = True
        second = self.campaign(8)
        self.cancel(first)
        self.engine.release()
        self.engine.holding = False
        self.engine.release()
        self.result(write(self.engine, Revoke(7)))
        self.settle()
        self.assertEqual(self.successResultOf(second).leader.rev, self.items()[0].create_revision)

    def test_creation_with_an_unknown_outcome(self) -> None:
        """The call learns that the key is its own, and deletes it when there is a leader."""
        self.campaign(7)
        submit = type(self.engine).submit

        def lose_answer(engine: Any, commands: Any, done: Any) -> None:
            submit(engine, commands, lambda results: done([OutcomeUnknown()]))

        losing = self.patch(type(self.engine), "submit", lose_answer)
        call = self.campaign(8)
        losing.restore()
        self.engine.error = NoLeader()
        self.cancel(call)
        self.engine.error = None
        self.assertEqual(len(self.items()), 1)
        self.engine.access.is_current = True
        self.assertEqual(self.items(), ())

    def test_refused_call_leaves_nothing_to_do(self) -> None:
        self.engine.error, applied = NoLeader(), self.engine.applied
        self.cancel(self.campaign(8))
        self.engine.error = None
        self.engine.access.is_current = True
        self.assertEqual(self.engine.applied, applied)


class ElectionTests(LockTestCase):
    def campaign(self, lease: int, value: bytes) -> Deferred[m.CampaignResponse]:
        request = m.CampaignRequest(name=b"boss", lease=lease, value=value)
        return Deferred.fromCoroutine(locks.campaign(self.engine, request))

    def test_leader(self) -> None:
        """The leader can change its value and resign; then the next candidate leads."""
        request = m.LeaderRequest(name=b"boss")
        self.assertEqual(self.error(locks.leader(self.engine, request)), "election: no leader")
        leader = self.successResultOf(self.campaign(7, b"a")).leader
        waiting = self.campaign(8, b"b")
        self.result(locks.proclaim(self.engine, m.ProclaimRequest(leader=leader, value=b"c")))
        self.assertEqual(self.result(locks.leader(self.engine, request)).kv.value, b"c")
        self.result(locks.resign(self.engine, m.ResignRequest(leader=leader)))
        self.settle()
        self.successResultOf(waiting)
        proclaimed = locks.proclaim(self.engine, m.ProclaimRequest(leader=leader, value=b"d"))
        self.assertEqual(self.error(proclaimed), "election: not leader")

    def test_revisions(self) -> None:
        """The response to a change has the revision of this change."""
        leader = self.successResultOf(self.campaign(7, b"a")).leader
        self.campaign(8, b"b")
        self.campaign(9, b"c")
        self.engine.holding = True
        calls = [
            locks.proclaim(self.engine, m.ProclaimRequest(leader=leader, value=b"d")),
            locks.resign(self.engine, m.ResignRequest(leader=leader)),
            locks.unlock(self.engine, m.UnlockRequest(key=b"boss/8")),
            revoke(self.engine, m.LeaseRequest(ID=9)),
        ]
        responses = [Deferred.fromCoroutine(call) for call in calls]
        self.engine.release()
        headers = [self.successResultOf(each).header for each in responses]
        self.assertEqual([each and each.revision for each in headers], [5, 6, 7, 8])

    def test_observers_read_nothing_when_the_queue_changes(self) -> None:
        streams = [FakeStream() for _ in range(3)]
        for stream in streams:
            locks.LeaderStream(self.engine, stream).received(m.LeaderRequest(name=b"boss"))
        self.settle()
        counts = self.count_keys_read()
        for command in (Put(b"kboss/7", b"a", 7), Put(b"kboss/8", b"b", 8), Revoke(7)):
            self.result(write(self.engine, command))
        self.assertEqual(
            [[it.kv.value for it in each.sent] for each in streams], [[b"a", b"b"]] * 3
        )
        self.assertEqual(counts, [])

    def test_a_new_observer_gets_no_earlier_leader_from_a_lagging_queue(self) -> None:
        first, second = FakeStream(), FakeStream()
        self.result(write(self.engine, Put(b"kboss/7", b"a", 7)))
        locks.LeaderStream(self.engine, first).received(m.LeaderRequest(name=b"boss"))
        self.settle()
        self.patch(type(self.engine.hub), "publish", lambda hub, applied: None)
        self.result(write(self.engine, Put(b"kboss/7", b"b", 7)))
        locks.LeaderStream(self.engine, second).received(m.LeaderRequest(name=b"boss"))
        self.assertEqual([each.kv.value for each in second.sent], [b"b"])

    def test_observe(self) -> None:
        """An observer gets each leader, but only while it reads."""
        stream = FakeStream()
        observer = locks.LeaderStream(self.engine, stream)
        observer.received(m.LeaderRequest(name=b"boss"))
        leader = self.successResultOf(self.campaign(7, b"a")).leader
        self.settle()
        stream.full = True
        self.campaign(8, b"b")
        self.result(locks.resign(self.engine, m.ResignRequest(leader=leader)))
        self.settle()
        self.assertEqual([each.kv.value for each in stream.sent], [b"a"])
        stream.full = False
        observer.resumed()
        self.assertEqual([each.kv.value for each in stream.sent], [b"a", b"b"])
        self.engine.hub.end(NoLeader())
        self.engine.access.is_current = True
        self.campaign(8, b"c")
        self.settle()
        self.assertEqual([each.kv.value for each in stream.sent], [b"a", b"b", b"c"])
        observer.closed()
        self.assertEqual(len(self.engine.hub._all), 0)


class ConnectionTests(EtcdTestCase):
    async def test_disconnected(self) -> None:
        """The key of a waiting client is deleted when its connection is lost."""
        for lease in (7, 8, 9):
            await self.ask("lease/grant", {"TTL": 20, "ID": lease})
        held = await self.ask("lock/lock", {"name": b64("jobs"), "lease": 7})
        self.assertEqual(held["key"], b64("jobs/7"))
        grpc, http = await self.grpc(), await self.connect()
        grpc.send(grpc.open("x"), m.Empty())
        client = await self.grpc()
        client.send(client.open("v3lockpb.Lock/Lock"), m.LockRequest(name=b"jobs", lease=8))
        body = b'{"name": "%b", "lease": 9}' % b64("jobs").encode()
        head = b"POST /v3/lock/lock HTTP/1.1\r\nHost: localhost\r\nContent-Length: %d\r\n\r\n"
        http.write(head % len(body) + body)
        await self.until_count(3)
        for raw in (client.raw, http):
            assert raw.transport is not None
            raw.transport.loseConnection()
        await self.until_count(1)

    async def until_count(self, count: int) -> None:
        """Wait until there are ``count`` clients with a key."""
        folder = {"key": b64("jobs/"), "range_end": b64("jobs0"), "count_only": True}
        while (await self.ask("kv/range", folder))["count"] != str(count):
            pass
