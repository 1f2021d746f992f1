"""Tests that every engine must pass."""

from collections.abc import Sequence
from functools import partial
from typing import Any

from attrs import define, field
from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from tests.selection import slow
from tests.support.waiting import TEST_SECONDS, until
from tests.support.watch_harness import Recorder, read_names
from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, write
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import (
    KEEP_LEASE,
    Command,
    Compare,
    DeleteRange,
    GetLease,
    GetLeases,
    Grant,
    KeepAlive,
    Put,
    Range,
    Revoke,
    Txn,
)
from uring.core.keyspace.keys import after
from uring.core.watch import Notification, Sink, Subscription, Watch
from uring.errors import BadRequest, Conflict, FutureRevision, InternalError, UringError
from uring.request_handlers.kv import found


@define(eq=False)
class EventRecorder(Recorder):
    """Also notes the changes themselves."""

    events: list[Change] = field(factory=list)
    groups: list[int] = field(factory=list)
    """The number of events in each notification."""

    def on_events(self, batch: Sequence[Notification]) -> None:
        super().on_events(batch)
        for notification in batch:
            self.groups.append(len(notification.events))
            self.events += notification.events


async def turn(seconds: float = 0) -> None:
    from twisted.internet import reactor

    await deferLater(reactor, seconds)  # type: ignore[arg-type]


class EngineContract:
    """A mixin of test cases, whose ``setUp`` sets ``engine``."""

    engine: Engine
    timeout = TEST_SECONDS

    assertEqual: Any
    assertIs: Any
    assertLess: Any
    assertTrue: Any
    assertFalse: Any
    addCleanup: Any
    assertFailure: Any

    async def watch(self, watch: Watch, sink: Sink) -> Subscription:
        await turn()  # the events of the last command may be sent after its result
        return self.engine.watch(watch, sink)

    async def one(self, command: Any) -> Any:
        (result,) = await write(self.engine, command)
        return result

    async def get(self, name: bytes) -> Any:
        (found,) = await read(self.engine, Range(name))
        return found.items[0] if found.items else None

    async def refusal(self, command: Any) -> type[Exception] | None:
        try:
            await self.one(command)
        except UringError as error:
            return type(error)
        return None

    async def names(self, query: Range) -> list[bytes]:
        (found,) = await read(self.engine, query)
        return [item.name for item in found.items]

    # -- keys ------------------------------------------------------------------------------------

    async def test_transaction_as_a_query(self) -> None:
        """A transaction that only reads can compare, and can read an old revision."""
        first = await self.one(Put(b"kread", b"1"))
        await self.one(Put(b"kread", b"2"))
        ranges = Range(b"kread", revision=first.revision), Range(b"kread")
        (result,) = await read(self.engine, Txn((Compare(b"kread", "version", "=", 2),), ranges))
        self.assertEqual([each.items[0].value for each in result.results], [b"1", b"2"])

    async def test_changes(self) -> None:
        """Each change has the next revision, and returns what the key was before."""
        first = await self.one(Put(b"ka", b"1"))
        second = await self.one(Put(b"ka", b"\xff\0"))
        self.assertEqual(first.previous, None)
        self.assertEqual((second.revision, second.previous.value), (first.revision + 1, b"1"))
        found = await self.get(b"ka")
        about = found.name, found.value, found.create_revision, found.mod_revision, found.version
        self.assertEqual(about, (b"ka", b"\xff\0", first.revision, second.revision, 2))
        deleted = await self.one(DeleteRange(b"ka"))
        self.assertEqual([item.value for item in deleted.previous], [b"\xff\0"])
        self.assertEqual((await self.one(DeleteRange(b"ka"))).previous, ())
        self.assertEqual(await self.get(b"ka"), None)

    async def test_order(self) -> None:
        """Commands that are submitted together are carried out in their order."""
        changes: list[Command] = [Put(b"ka", b"0"), Put(b"kb", b"0"), Put(b"ka", b"1")]
        changes += [DeleteRange(b"kb"), Put(b"kb", b"1"), Put(b"ka", b"2")]
        results = await write(self.engine, *changes)
        before = [item and item.value for item in map(found, results)]
        self.assertEqual(before, [None, None, b"0", b"0", None, b"1"])
        revisions = [each.revision for each in results]
        self.assertEqual(revisions, sorted(revisions))
        self.assertEqual((await self.get(b"ka")).value, b"2")

    @slow
    async def test_order_of_requests(self) -> None:
        """Writes of the same key are carried out in their order, also if none waits for another."""
        commands: list[Command] = [Put(b"ka", b"%d" % number) for number in range(40)]
        commands[20] = Txn((), (Put(b"kb", b""), Put(b"ka", b"20")))
        writes = [Deferred.fromCoroutine(self.one(command)) for command in commands]
        revisions = [(await each).revision for each in writes]
        self.assertEqual(revisions, sorted(revisions))
        self.assertEqual((await self.get(b"ka")).value, b"39")

    async def test_ranges(self) -> None:
        """A range can be limited, sorted, counted, and filtered by revisions."""
        done = [await self.one(Put(name, b"x")) for name in (b"kb", b"ka", b"kc", b"sz")]
        (found,) = await read(self.engine, Range(b"ka", b"kd", limit=2, count_all=True))
        self.assertEqual([item.name for item in found.items], [b"ka", b"kb"])
        self.assertEqual((found.count, found.more), (3, True))
        (found,) = await read(self.engine, Range(b"k", after(b"k"), count_only=True))
        self.assertEqual((found.count, found.items), (3, ()))
        newest = Range(b"k", after(b"k"), limit=1, sort="create", descending=True)
        self.assertEqual(await self.names(newest), [b"kc"])
        old = Range(b"k", after(b"k"), create=(0, done[1].revision))
        self.assertEqual(await self.names(old), [b"ka", b"kb"])
        (found,) = await read(self.engine, Range(b"k", after(b"k"), keys_only=True))
        self.assertEqual({item.value for item in found.items}, {b""})

    async def test_old_revisions(self) -> None:
        """Keys can be read as they were, but not as they will be."""
        done = await self.one(Put(b"ka", b"1"))
        await write(self.engine, Put(b"ka", b"2"), Put(b"kb", b"2"))
        for query in (Range(b"ka"), Range(b"k", after(b"k")), Range(b"k", after(b"k"), size=100)):
            (read_then,) = await read(self.engine, replace(query, revision=done.revision))
            self.assertEqual([item.value for item in read_then.items], [b"1"])
        future = read(self.engine, Range(b"ka", revision=done.revision + 1000))
        await self.assertFailure(Deferred.fromCoroutine(future), FutureRevision)
        answers: Deferred[Sequence[Any]] = Deferred()
        others = (Range(b"ka"), Range(b"ka", revision=done.revision + 1000), Range(b"kb"))
        self.engine.query(others, answers.callback)
        first, _, last = await answers
        self.assertEqual([item.name for item in (*first.items, *last.items)], [b"ka", b"kb"])

    async def test_folders(self) -> None:
        """One level of keys that are named like paths is listed page by page."""
        names = [b"kp/a", b"kp/b/1", b"kp/b/2", b"kp/c", b"kp/d/1"]
        await write(self.engine, *(Put(name, b"x") for name in names))
        level = Range(b"kp/", after(b"kp/"), delimiter=b"/", prefix=3)
        (found,) = await read(self.engine, level)
        self.assertEqual([item.name for item in found.items], [b"kp/a", b"kp/c"])
        self.assertEqual((found.folders, found.more), ((b"kp/b/", b"kp/d/"), False))
        (found,) = await read(
            self.engine, Range(b"kp/", after(b"kp/"), 2, delimiter=b"/", prefix=3)
        )
        self.assertEqual((len(found.items), found.folders, found.more), (1, (b"kp/b/",), True))

    async def test_size(self) -> None:
        """A range ends before it has more bytes than wanted, but has one key at least."""
        await write(self.engine, *(Put(b"k%d" % n, bytes(1000)) for n in range(5)))
        (found,) = await read(self.engine, Range(b"k", after(b"k"), size=2500))
        self.assertEqual((len(found.items), found.more), (2, True))
        self.assertEqual(await self.names(Range(b"k", after(b"k"), size=1)), [b"k0"])

    # -- transactions ----------------------------------------------------------------------------

    @slow
    async def test_comparisons(self) -> None:
        """Each field of a key can be compared; a missing key has zeros, and no value."""
        done = await self.one(Put(b"ka", b"1"))
        cases: list[tuple[Compare, bool]] = [
            (Compare(b"ka", "value", "=", b"1"), True),
            (Compare(b"ka", "value", "!=", b"1"), False),
            (Compare(b"ka", "mod", "=", done.revision), True),
            (Compare(b"ka", "create", "<", done.revision), False),
            (Compare(b"ka", "version", ">", 0), True),
            (Compare(b"ka", "lease", "=", 0), True),
            (Compare(b"kx", "create", "=", 0), True),
            (Compare(b"kx", "value", "!=", b"1"), False),
            (Compare(b"k", "mod", "<", done.revision + 1, after(b"k")), True),
        ]
        for compare, expected in cases:
            result = await self.one(Txn((compare,), (Range(b"ka"),), (Range(b"kx"),)))
            self.assertEqual(result.succeeded, expected, compare)
            self.assertEqual(len(result.results[0].items), expected)

    async def test_transaction(self) -> None:
        """All changes of a transaction, also of nested ones, have one revision."""
        before = (await self.one(Put(b"ka", b"1"))).revision
        nested = Txn((Compare(b"kb", "create", ">", 0),), (), (Put(b"kb", b"2"),))
        result = await self.one(Txn((), (Put(b"ka", None), nested, DeleteRange(b"kc", b"kd"))))
        self.assertEqual(result.revision, before + 1)
        kept, inner, deleted = result.results
        self.assertEqual((kept.previous.value, inner.succeeded), (b"1", False))
        self.assertEqual(deleted.previous, ())
        revisions = {(await self.get(name)).mod_revision for name in (b"ka", b"kb")}
        self.assertEqual(revisions, {before + 1})

    async def test_refusals(self) -> None:
        """Impossible commands are refused as a whole."""
        twice = Txn((), (Put(b"ka", b"1"), Put(b"ka", b"2")))
        self.assertEqual(await self.refusal(twice), BadRequest)
        self.assertEqual(await self.refusal(Put(b"ka", b"1", lease=12345)), Conflict)
        self.assertEqual(await self.refusal(Put(b"ka", b"1", KEEP_LEASE)), Conflict)
        self.assertEqual(await self.refusal(Put(b"ka", None)), Conflict)
        self.assertEqual(await self.get(b"ka"), None)

    async def test_swap(self) -> None:
        """Of several writers that have read the same revision, only one succeeds."""
        before = (await self.one(Put(b"ka", b""))).revision
        unchanged = Compare(b"ka", "mod", "=", before)
        writers = [
            Deferred.fromCoroutine(self.one(Txn((unchanged,), (Put(b"ka", b"%d" % n),))))
            for n in range(8)
        ]
        results = [await writer for writer in writers]
        self.assertEqual(sum(result.succeeded for result in results), 1)

    # -- leases ----------------------------------------------------------------------------------

    async def test_leases(self) -> None:
        """The end of a lease deletes its keys, and a key can be detached from it."""
        lease = await self.one(Grant(60_000))
        self.assertTrue(lease.alive and lease.id > 0 and lease.ttl_ms == 60_000)
        await write(self.engine, *(Put(name, b"x", lease.id) for name in (b"kb", b"ka", b"kc")))
        await self.one(Put(b"kc", b"y"))
        self.assertEqual((await self.get(b"ka")).lease, lease.id)
        self.assertTrue((await self.one(KeepAlive(lease.id))).alive)
        ((found, names),) = await read(self.engine, GetLease(lease.id))
        self.assertEqual((found.ttl_ms, found.alive, names), (60_000, True, [b"ka", b"kb"]))
        (holders,) = await read(self.engine, GetLeases(lease.id - 1, 1))
        (holder,) = holders.items
        self.assertEqual((holder.lease.id, holder.key_count), (lease.id, 2))
        self.assertEqual([item.name for item in holder.items], [b"ka", b"kb"])
        self.assertTrue((await self.one(Revoke(lease.id))).ttl_ms)
        self.assertEqual(await self.names(Range(b"k", after(b"k"))), [b"kc"])

    @slow
    async def test_many_leases(self) -> None:
        """All leases with their keys can be read in several parts."""
        leases = await write(self.engine, *[Grant(60_000)] * 17)
        wanted = {lease.id: [b"k%d/%d" % (lease.id, n) for n in range(8)] for lease in leases}
        puts = (Put(name, b"", lease) for lease, names in wanted.items() for name in names)
        await write(self.engine, *puts)
        found, last = dict[int, list[bytes]](), None
        while last != 0:
            (holders,) = await read(self.engine, GetLeases(last or 0, 1000))
            found |= {it.lease.id: [item.name for item in it.items] for it in holders.items}
            last = holders.last
        self.assertEqual({lease: found.get(lease) for lease in wanted}, wanted)

    async def test_missing_lease(self) -> None:
        """A lease that has ended can be neither renewed nor revoked."""
        for command in (KeepAlive(12345), Revoke(12345)):
            lease = await self.one(command)
            self.assertEqual((lease.ttl_ms, lease.alive), (0, False))
        ((lease, names),) = await read(self.engine, GetLease(12345))
        self.assertEqual((lease.alive, names), (False, []))

    @slow
    async def test_expiry(self) -> None:
        """A lease that is not renewed ends by itself."""
        lease = await self.one(Grant(1000))
        await self.one(Put(b"ka", b"x", lease.id))
        recorder = EventRecorder()
        await self.watch(Watch(prefix=b"ka"), recorder)
        await until(lambda: recorder.events)
        self.assertEqual((recorder.events[0].kv, await self.get(b"ka")), (None, None))

    # -- watches ---------------------------------------------------------------------------------

    async def test_watch(self) -> None:
        """A watch gets each later change once, with the key before and after it."""
        await self.one(Put(b"ka", b"0"))
        recorder = EventRecorder()
        subscription = await self.watch(Watch(prefix=b"ka"), recorder)
        await until(lambda: recorder.begun > 0)
        await self.one(Put(b"ka", b"1"))
        await self.one(Put(b"kb", b"1"))
        done = await self.one(DeleteRange(b"ka"))
        await until(lambda: len(recorder.events) >= 2)
        values = [[item and item.value for item in (it.previous, it.kv)] for it in recorder.events]
        self.assertEqual(values, [[b"0", b"1"], [b"1", None]])
        self.assertEqual(recorder.events[1].revision, done.revision)
        subscription.close()

    @slow
    async def test_sink_that_fails(self) -> None:
        """The watch ends, and can be resumed at the change that the sink has not got."""
        start = (await self.one(Put(b"ka", b"1"))).revision
        for method, first, resume in (("on_events", start, start), ("progress", None, start + 1)):
            sink = type("Failing", (Recorder,), {method: lambda *arguments: 1 / 0})()
            await self.watch(Watch(prefix=b"ka", start=first, progress=0.1), sink)
            await until(lambda sink=sink: sink.error)
            self.assertEqual((type(sink.error), sink.resume), (InternalError, resume))
            self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    async def test_resume(self) -> None:
        """A watch continues from a revision; changes of system keys come together."""
        start = (await self.one(Put(b"ka", b"1"))).revision
        await self.one(Txn((), (Put(b"kb", b"1"), Put(b"kc", b"1"))))
        await self.one(Txn((), (Put(b"sx/1", b"1"), Put(b"sx/2", b"1"))))
        clients, system = EventRecorder(), EventRecorder()
        await self.watch(Watch(prefix=b"k", start=start), clients)
        await self.watch(Watch(prefix=b"sx/", start=start), system)
        await until(lambda: len(clients.events) >= 3 and system.events)
        self.assertEqual([each.name for each in clients.events], [b"ka", b"kb", b"kc"])
        self.assertEqual([each.revision - start for each in clients.events], [0, 1, 1])
        self.assertEqual((clients.groups, system.groups), ([1, 1, 1], [2]))

    async def test_snapshot(self) -> None:
        """A watch can begin with the present keys, and then misses nothing."""
        await write(self.engine, *(Put(b"k%04d" % n, b"x") for n in range(300)))

        recorder = EventRecorder()
        watch = Watch(
            prefix=b"k", read_snapshot=partial(read_names, b"k"), begins_with_snapshot=True
        )
        await self.watch(watch, recorder)
        await until(lambda: recorder.snapshots)
        done = await self.one(Put(b"kz", b"x"))
        await until(lambda: recorder.events)
        self.assertEqual([recorder.begun, *recorder.snapshots], [done.revision - 1] * 2)
        self.assertEqual((len(recorder.items), recorder.items[7]), (300, b"k0007"))
        self.assertEqual([each.name for each in recorder.events], [b"kz"])

    async def test_slow_client(self) -> None:
        """A client that does not read gets the changes when it reads again."""
        recorder = EventRecorder(full=True)
        subscription = await self.watch(Watch(prefix=b"k"), recorder)
        await until(lambda: recorder.begun > 0)
        await self.one(Put(b"k0", b"x"))
        await write(self.engine, *(Put(b"k%d" % n, b"x") for n in range(1, 20)))
        recorder.full = False
        subscription.resume()
        await until(lambda: len(recorder.events) >= 20)
        self.assertEqual([each.name for each in recorder.events], [b"k%d" % n for n in range(20)])
