"""The messages of subscriptions: live, behind, with a snapshot, and ended."""

from collections.abc import Sequence

from tests.core.watch.base import HubTestCase
from tests.support.commands import cas, delete, put
from tests.support.watch_harness import Recorder, Replica
from uring.core.keyspace.commands import Compact, Put, Txn
from uring.core.keyspace.records import CLIENT, SYSTEM
from uring.core.watch import Notification, Watch, hub
from uring.core.watch.hub import SNAPSHOTS_MAX
from uring.core.watch.timeouts import STALL_SECONDS, WAIT_SECONDS
from uring.errors import InternalError, Overloaded, Unavailable


class LiveTests(HubTestCase):
    def test_once_in_order(self) -> None:
        """A watch that is up to date gets each change in the turn in which it happens."""
        self.puts(2, 2)
        self.replica.subscribe(self.sink)
        self.assertEqual(self.sink.begun, 2)
        other = Put(SYSTEM + b"a", b"1")
        self.replica.do(put("a", "1"), other, delete("a"), cas("a", "x", "y"), put("b", "1"))
        self.assertEqual(self.sink.changes, [(3, "a"), (5, "a"), (6, "b")])
        self.assertEqual(self.sink.refused, [(5, "a")])

    def test_a_watch_of_a_ring_gets_no_other_system_keys_of_the_same_revision(self) -> None:
        self.replica.subscribe(self.sink, SYSTEM + b"ring/a/")
        names = [b"ring/a/record", b"instance/a/worker", b"ring/b/record", b"ring/a/worker/x"]
        self.replica.do(Txn((), tuple(Put(SYSTEM + name, b"1") for name in names)))
        self.assertEqual(self.sink.changes, [(2, "ring/a/record"), (2, "ring/a/worker/x")])

    def test_large_transaction(self) -> None:
        """Many subscribers get a large transaction in turns, and then the later changes."""
        self.patch(hub, "LIVE_EVENTS", 5)
        self.patch(hub, "SMALL_BATCH", 2)
        sinks = [Recorder() for _ in range(4)]
        for sink in sinks:
            self.replica.subscribe(sink)
        self.replica.do(Txn((), tuple(put(key, "1") for key in "abc")))
        self.assertEqual([len(sink.changes) for sink in sinks], [3, 3, 0, 0])
        self.replica.do(put("d", "1"))
        self.replica.settle()
        for sink in sinks:
            self.assertEqual(sink.changes, [(2, "a"), (2, "b"), (2, "c"), (3, "d")])

    def test_large_value(self) -> None:
        """Many subscribers get a large value in turns, too."""
        sinks = [Recorder() for _ in range(100)]
        for sink in sinks:
            self.replica.subscribe(sink)
        self.replica.do(put("a", "x" * (1 << 20)))
        self.assertLess(sum(len(sink.changes) for sink in sinks), 10)
        self.replica.settle()
        self.assertEqual([sink.changes for sink in sinks], [[(2, "a")]] * 100)

    def test_large_value_among_small_ones(self):
        sinks = [Recorder() for _ in range(100)]
        for sink in sinks:
            self.replica.subscribe(sink, b"ka")
        self.replica.subscribe(self.sink, b"kb")
        self.replica.do(put("a", "x" * (1 << 19)), *[put(f"b{n}", "") for n in range(1500)])
        self.assertLess(sum(len(sink.changes) for sink in sinks), 20)
        self.replica.settle()
        self.assertEqual([sink.changes for sink in sinks], [[(2, "a")]] * 100)

    def test_key_spaces(self) -> None:
        """Each key space has its own events, and so has this node."""
        system, local = Recorder(), Recorder()
        self.replica.subscribe(system, SYSTEM)
        self.replica.subscribe(local, b"")
        self.replica.do(put("a", "1"), Put(SYSTEM + b"a", b"1"), Put(SYSTEM + b"b", b"1"))
        self.replica.hub.publish_local({"StateChange": {}})
        self.assertEqual((system.revisions, local.local), ([3, 4], [{"StateChange": {}}]))

    def test_transaction(self) -> None:
        """The changes of a transaction have one revision; those of the system come together."""
        sizes: list[int] = []
        system = Recorder(on_told=lambda batch: sizes.extend(len(each.events) for each in batch))
        second = Recorder()
        self.replica.subscribe(self.sink)
        self.replica.subscribe(system, SYSTEM)
        self.replica.subscribe(second, SYSTEM + b"b")
        own = (Put(SYSTEM + b"a", b"1"), Put(SYSTEM + b"b", b"1"))
        self.replica.do(Txn((), (put("a", "1"), *own, put("b", "1"))), put("c", "1"))
        self.assertEqual(self.sink.changes, [(2, "a"), (2, "b"), (3, "c")])
        self.assertEqual((system.changes, sizes), ([(2, "a"), (2, "b")], [2]))
        self.assertEqual(second.changes, system.changes)  # although the first key is another

    def test_prefixes(self) -> None:
        """A subscriber hears of the keys that begin with its prefix, which may overlap others."""
        sinks = {prefix: Recorder() for prefix in ("", "a", "a/", "a/b", "ü")}
        for prefix, sink in sinks.items():
            self.replica.subscribe(sink, CLIENT + prefix.encode())
        self.replica.do(*[put(key, "1") for key in ("a", "a/", "a/b", "b", "üa", "aü")])
        heard = {prefix: [key for _, key in sink.changes] for prefix, sink in sinks.items()}
        self.assertEqual(
            heard,
            {
                "": ["a", "a/", "a/b", "b", "üa", "aü"],
                "a": ["a", "a/", "a/b", "aü"],
                "a/": ["a/", "a/b"],
                "a/b": ["a/b"],
                "ü": ["üa"],
            },
        )

    def test_one_notification(self) -> None:
        """All subscribers get the same object, so that it is encoded once."""
        seen: list[Notification] = []

        class Keeper(Recorder):
            def on_events(self, batch: Sequence[Notification]) -> None:
                seen.extend(batch)

        for prefix in (CLIENT, CLIENT, CLIENT + b"a"):
            self.replica.subscribe(Keeper(), prefix)
        self.replica.do(put("a", "1"))
        self.assertEqual((len(seen), len(set(map(id, seen)))), (3, 1))

    def test_closed(self) -> None:
        """An ended subscription gets nothing more; ending it twice is harmless."""
        other = Recorder()
        subscription = self.replica.subscribe(self.sink)
        self.replica.subscribe(other)
        subscription.close()
        subscription.close()
        self.puts(2, 2)
        self.assertEqual((self.sink.changes, other.revisions), ([], [2]))
        self.assertEqual(self.replica.hub.count(CLIENT), 1)

    def test_one_ends_another(self) -> None:
        """A subscription that another one ends during a turn gets no more events."""
        first, second = Recorder(), Recorder()
        self.replica.subscribe(first)
        ended = self.replica.subscribe(second)
        first.after_each = ended.close
        self.puts(2, 2)
        self.assertEqual((first.revisions, second.revisions), ([2], []))

    def test_failing(self) -> None:
        """A subscriber that raises is told where to resume, and the others hear everything."""

        def fail() -> None:
            raise ZeroDivisionError

        failing = Recorder(after_each=fail)
        self.replica.subscribe(failing)
        self.replica.subscribe(self.sink)
        self.puts(2, 3)
        self.assertEqual(self.sink.revisions, [2, 3])
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)
        self.assertEqual(self.replica.hub.count(CLIENT), 1)
        self.assertEqual((type(failing.error), failing.resume), (InternalError, 2))

    def test_subscribed_meanwhile(self) -> None:
        """A subscription that begins while events are sent gets the next change first."""
        first = Recorder()
        self.replica.subscribe(first)
        first.after_each = lambda: None if self.sink.begun >= 0 else self.again()
        self.puts(2, 2)
        self.assertEqual((self.sink.begun, self.sink.revisions), (2, []))
        self.puts(3, 3)
        self.assertEqual(self.sink.revisions, [3])

    def again(self) -> None:
        self.replica.subscribe(self.sink)


class BehindTests(HubTestCase):
    def test_from_memory(self) -> None:
        """A recent revision is served without the disk."""
        self.puts(2, 10)
        self.replica.subscribe(self.sink, start=4)
        for _ in range(3):
            self.replica.clock.advance(0)
        self.assertEqual(self.sink.revisions, [*range(4, 11)])
        self.assertEqual(self.replica.disk.pending, 0)
        self.puts(11, 11)
        self.assertEqual(self.sink.revisions[-1], 11)

    def test_from_the_disk(self) -> None:
        """An old one is read in pieces; what happens meanwhile comes after it."""
        self.puts(2, 300)
        self.replica.hub.history.release_memory()
        self.replica.subscribe(self.sink, start=2, prefix=CLIENT + b"k")
        self.replica.clock.advance(0)
        self.puts(301, 302)
        self.replica.settle()
        self.puts(303, 303)
        self.assertEqual(self.sink.revisions, [*range(2, 304)])

    def test_from_the_disk_to_memory(self) -> None:
        """A watch reads the old changes from the state, and the newest ones from memory."""
        self.puts(2, 700)
        tail = self.replica.hub.history._tail
        while len(tail) > 50:
            tail.popleft()
        self.replica.subscribe(self.sink, start=1)
        self.replica.settle()
        self.assertEqual(self.sink.revisions, [*range(2, 701)])

    def test_a_batch_larger_than_a_record(self) -> None:
        """A large batch is kept in parts; each revision in it can be resumed from."""
        self.replica.do(*[put(f"k{number}", "x" * 10_000) for number in range(100)])
        for tail in (True, False):
            if not tail:
                self.replica.hub.history.release_memory()
            for start in (2, 37, 101):
                sink = Recorder()
                self.replica.subscribe(sink, start=start)
                self.replica.settle()
                self.assertEqual(sink.revisions, [*range(start, 102)])

    def test_refusals_are_not_repeated(self) -> None:
        """A failed transaction is sent to live subscriptions, and is not kept."""
        self.replica.do(put("a", "1"), cas("a", "x", "y"), put("a", "2"))
        self.replica.subscribe(self.sink, start=1)
        self.replica.settle()
        self.assertEqual((self.sink.revisions, self.sink.refused), ([2, 3], []))

    def test_slow(self) -> None:
        """A client that does not read gets nothing until it does, and then misses nothing."""
        subscription = self.replica.subscribe(self.sink)
        self.puts(2, 2)
        self.sink.full = True
        self.replica.do(cas("a", "x", "y"))
        self.puts(3, 400)
        self.replica.settle()
        self.assertEqual(self.sink.revisions, [2])
        self.sink.full = False
        subscription.resume()
        self.replica.settle()
        self.puts(401, 401)
        self.assertEqual(self.sink.revisions, [*range(2, 402)])

    def test_full_after_each_piece(self) -> None:
        """A piece at a time: nothing is sent to who has not read the one before."""
        for number in range(40):
            self.replica.do(put(f"k{number}", "x" * 20_000))
        self.sink.after_each = lambda: setattr(self.sink, "full", True)
        subscription = self.replica.subscribe(self.sink, start=1)
        pieces = 0
        while len(self.sink.changes) < 40:
            before = len(self.sink.changes)
            self.sink.full = False
            subscription.resume()
            self.replica.settle()
            self.assertLessEqual(len(self.sink.changes) - before, 8)
            pieces += 1
            self.assertLess(pieces, 40)
        self.assertEqual(self.sink.revisions, [*range(2, 42)])

    def test_too_slow(self) -> None:
        """A subscription that falls behind the history ends with the revision to resume at."""
        subscription = self.replica.subscribe(self.sink)
        self.puts(2, 5)
        self.sink.full = True
        self.puts(6, 200)
        self.replica.do(Compact(7))
        self.sink.full = False
        subscription.resume()
        self.replica.settle()
        self.assertIsInstance(self.sink.error, Overloaded)
        self.assertEqual((self.sink.resume, self.sink.revisions), (6, [2, 3, 4, 5]))

    def test_stalled(self) -> None:
        """A subscription that reads nothing for a minute ends, also without further changes."""
        self.replica.subscribe(self.sink)
        self.sink.full = True
        self.puts(2, 2)
        self.pass_time(STALL_SECONDS - 1)
        self.assertIsNone(self.sink.error)
        self.pass_time(2)
        self.assertEqual(self.sink.resume, 2)
        self.assertEqual(self.replica.hub.count(CLIENT), 0)

    def test_busy_after_silence(self) -> None:
        """A client that does not read for a moment is not ended because there were no events."""
        self.replica.subscribe(self.sink)
        self.pass_time(STALL_SECONDS + 1)
        self.sink.full = True
        self.puts(2, 2)
        self.pass_time(1)
        self.assertIsNone(self.sink.error)

    def test_compacted_while_it_is_read(self) -> None:
        """If the next changes are deleted before the thread reads them, a snapshot follows."""
        self.puts(2, 60)
        self.replica.hub.history.release_memory()
        self.replica.subscribe(self.sink, start=3)
        self.replica.clock.advance(0)
        self.replica.do(Compact(50))
        for key, _ in [*self.replica.state.iterate(b"c")][:48]:
            self.replica.state.delete(key)
        self.replica.settle()
        self.puts(61, 61)
        self.assertEqual((self.sink.snapshots, self.sink.revisions), ([60], [61]))

    def test_compacted_in_the_middle_of_a_record(self) -> None:
        """A watch can begin at the floor, and not one revision earlier."""
        self.replica.do(*[put(f"k{number}", "1") for number in range(8)])
        self.replica.do(Compact(5))
        for release in (False, True):
            if release:
                self.replica.hub.history.release_memory()
            at_floor, below = Recorder(), Recorder()
            self.replica.subscribe(at_floor, start=5)
            self.replica.subscribe(below, start=4)
            self.replica.settle()
            self.assertEqual(at_floor.revisions, [5, 6, 7, 8, 9])
            self.assertEqual((below.compactions, below.snapshots), ([(9, 5)], [9]))

    def test_after_a_recovery(self) -> None:
        """A watch can begin at the revision that a recovery has set, at which nothing changed."""
        self.puts(2, 3)
        self.replica.state_machine.raise_counters(self.replica.state, 1000)
        self.replica.restart()
        late = Recorder()
        self.replica.subscribe(self.sink, start=1003)
        self.replica.settle()
        self.puts(1004, 1005)
        self.replica.hub.history.release_memory()
        self.replica.subscribe(late, start=1003)
        self.replica.settle()
        self.assertEqual((self.sink.revisions, late.revisions), ([1004, 1005], [1004, 1005]))

    def test_unreadable(self) -> None:
        """If the changes cannot be read, the watch ends: it never skips any."""
        self.puts(2, 60)
        self.replica.hub.history.release_memory()
        damaged, missing = [key for key, _ in self.replica.state.iterate(b"c")][:2]
        self.replica.state.put(damaged, b"damaged")
        self.replica.state.delete(missing)
        other = Recorder()
        self.replica.subscribe(self.sink, start=2)
        self.replica.subscribe(other, start=3)
        self.replica.settle()
        for sink, start in ((self.sink, 2), (other, 3)):
            self.assertIsInstance(sink.error, Unavailable)
            self.assertEqual((sink.resume, sink.revisions), (start, []))

    def test_state_is_being_replaced(self) -> None:
        """While a snapshot replaces the state of this node, a watch that is behind waits."""
        self.puts(2, 60)
        self.replica.hub.history.release_memory()
        self.replica.hub.read = lambda work, done: False
        self.replica.subscribe(self.sink, start=2)
        self.replica.settle()
        self.assertEqual(self.sink.revisions, [])
        self.replica.hub.read = self.replica.read
        self.pass_time(1)
        self.assertEqual(self.sink.revisions, [*range(2, 61)])


class WaitingTests(HubTestCase):
    def test_node_that_is_behind(self) -> None:
        """A revision that was not reached here is waited for, and what is before it is not told."""
        self.puts(2, 3)
        self.replica.subscribe(self.sink, start=6)
        self.replica.settle()
        self.assertEqual(self.sink.begun, 3)
        self.puts(4, 8)
        self.replica.settle()
        self.puts(9, 9)
        self.assertEqual(self.sink.revisions, [6, 7, 8, 9])

    def test_not_for_ever(self) -> None:
        """A subscription that waits too long ends with this node's revision."""
        self.puts(2, 3)
        self.replica.subscribe(self.sink, start=6)
        self.replica.settle()
        self.pass_time(WAIT_SECONDS + 1)
        self.assertIsInstance(self.sink.error, Unavailable)
        self.assertIn("has not reached revision 6", str(self.sink.error))
        self.assertEqual(self.sink.resume, 6)


class SnapshotTests(HubTestCase):
    def test_compacted(self) -> None:
        """Older than what is kept: what there is now, at one revision, and the changes after it."""
        self.puts(2, 200)
        self.replica.do(delete("k17"), put("other", "1"), Compact(100))
        self.replica.subscribe(self.sink, start=3, prefix=CLIENT + b"k1")
        self.replica.clock.advance(0)
        self.replica.do(put("k1", "later"))
        self.replica.settle()
        self.assertEqual(self.sink.compactions, [(202, 100)])
        expected = {f"k{n}" for n in range(2, 201) if str(n).startswith("1")} - {"k17"}
        self.assertEqual({name[1:].decode() for name in self.sink.items}, expected)
        self.assertEqual((self.sink.snapshots, self.sink.changes), ([202], [(203, "k1")]))

    def test_asked_for(self) -> None:
        """A watch may begin with a snapshot; that is no compaction."""
        self.puts(2, 3)
        self.replica.subscribe(self.sink, begins_with_snapshot=True)
        self.replica.settle()
        self.puts(4, 4)
        self.assertEqual((self.sink.compactions, self.sink.snapshots), ([], [3]))
        self.assertEqual((len(self.sink.items), self.sink.revisions), (2, [4]))

    def test_empty(self) -> None:
        """Of nothing there is a snapshot, too."""
        self.replica.subscribe(self.sink, begins_with_snapshot=True)
        self.replica.settle()
        self.assertEqual((self.sink.snapshots, self.sink.items), ([1], []))

    def test_pieces(self) -> None:
        """A large one comes in pieces, none before the one before was read."""
        self.replica.do(*[put(f"k{number:03}", "1") for number in range(1000)])
        self.sink.after_each = lambda: setattr(self.sink, "full", True)
        subscription = self.replica.subscribe(self.sink, begins_with_snapshot=True)
        self.replica.settle()
        pieces = 1
        while not self.sink.snapshots:
            before = len(self.sink.items)
            self.replica.do(delete(f"k{999 - pieces}"))
            self.sink.full = False
            subscription.resume()
            self.replica.settle()
            self.assertEqual(len(self.sink.items) - before, 100)
            pieces += 1
        self.assertEqual((pieces, len(self.sink.items)), (10, 1000))
        self.sink.full = False
        subscription.resume()
        self.replica.settle()
        self.assertEqual(self.sink.revisions, [*range(1002, 1001 + pieces)])

    def test_not_too_many(self) -> None:
        """So many snapshots are read at a time; the others get theirs later."""
        self.puts(2, 3)
        sinks = [Recorder(full=True) for _ in range(SNAPSHOTS_MAX)]
        first = [self.replica.subscribe(sink, begins_with_snapshot=True) for sink in sinks]
        self.replica.settle()
        self.replica.subscribe(self.sink, begins_with_snapshot=True)
        self.pass_time(1)
        self.assertEqual(self.sink.snapshots, [])
        for subscription in first:
            subscription.close()
        self.pass_time(1)
        self.assertEqual(self.sink.snapshots, [3])

    def test_next_one_begins_at_once(self) -> None:
        """Those that wait for their snapshots do not wait for a sweep."""
        sinks = [Recorder() for _ in range(3 * SNAPSHOTS_MAX)]
        for sink in sinks:
            self.replica.subscribe(sink, begins_with_snapshot=True)
        self.replica.settle()
        self.assertEqual([sink.snapshots for sink in sinks], [[1]] * len(sinks))

    def test_closed_while_it_is_read(self) -> None:
        """A subscriber that goes while its snapshot is read leaves room for others."""
        self.puts(2, 3)
        for _ in range(2 * SNAPSHOTS_MAX):
            subscription = self.replica.subscribe(Recorder(), begins_with_snapshot=True)
            self.replica.clock.advance(0)
            self.replica.clock.advance(0)
            self.assertEqual(self.replica.disk.pending, 1)
            subscription.close()
            self.replica.settle()
        self.replica.subscribe(self.sink, begins_with_snapshot=True)
        self.replica.settle()
        self.assertEqual(self.sink.snapshots, [3])

    def test_state_replaced(self) -> None:
        """When a node installs a snapshot, watches get the skipped changes from the history."""
        other = Replica(log=self.replica.log)
        self.puts(2, 3)
        self.replica.subscribe(self.sink)
        reading = Recorder(full=True)
        self.replica.subscribe(reading, begins_with_snapshot=True)
        waiting = Recorder()
        self.replica.subscribe(waiting, start=8)
        self.replica.settle()
        while other.applied < 2:
            other.apply()
        other.do(*[put(f"k{number}", "x") for number in (4, 5, 6)])
        self.replica.install(other)
        self.replica.settle()
        self.assertEqual(self.sink.revisions, [4, 5, 6])
        self.assertIsInstance(reading.error, Unavailable)
        self.assertIsNone(reading.resume)
        self.puts(7, 9)
        self.replica.settle()
        self.assertEqual((self.sink.revisions, waiting.revisions), ([*range(4, 10)], [8, 9]))

    def test_state_replaced_by_a_compacted_one(self) -> None:
        """If the snapshot no longer has the next changes, the watch ends."""
        other = Replica(log=self.replica.log)
        self.puts(2, 2)
        at_floor = Recorder(full=True)
        self.replica.subscribe(self.sink)
        self.puts(3, 3)
        self.replica.subscribe(at_floor, start=6)
        while other.applied < 2:
            other.apply()
        other.do(*[put(f"k{number}", "x") for number in (4, 5, 6)], Compact(5))
        self.replica.install(other)
        at_floor.full = False
        self.pass_time(1)
        self.assertIsInstance(self.sink.error, Overloaded)
        self.assertEqual((self.sink.resume, self.sink.revisions), (4, [3]))
        self.assertEqual(at_floor.revisions, [6])


class MarkTests(HubTestCase):
    def test_when_idle(self) -> None:
        """A subscription without events gets the revision at the interval that it has chosen."""
        self.replica.subscribe(self.sink, prefix=CLIENT + b"a", progress=5.0)
        quiet = Recorder()
        self.replica.subscribe(quiet)
        self.pass_time(3)
        self.replica.do(put("a", "1"))
        self.pass_time(3)
        self.assertEqual(self.sink.marks, [])
        self.puts(3, 4)
        self.pass_time(3)
        self.pass_time(5)
        self.assertEqual((self.sink.marks, quiet.marks), ([4, 4], []))

    def test_not_while_behind(self) -> None:
        """A mark says that everything before was told, so there is none while it was not."""
        self.replica.subscribe(self.sink, progress=1.0)
        self.sink.full = True
        self.puts(2, 1)
        self.pass_time(5)
        self.assertEqual(self.sink.marks, [])


class EndTests(HubTestCase):
    def test_stop(self) -> None:
        """When the node stops, everybody is told where to resume."""
        self.puts(2, 3)
        self.replica.subscribe(self.sink)
        behind = Recorder(full=True)
        self.replica.subscribe(behind, start=2)
        self.replica.settle()
        self.replica.hub.stop()
        self.assertEqual((self.sink.resume, behind.resume), (4, 2))

    def test_not_up_to_date(self) -> None:
        """A node that may not know the newest state ends watches instead of telling changes."""
        self.puts(2, 3)
        names = ("live", "history", "file", "snapshot", "idle", "local")
        sinks = {name: Recorder() for name in names}
        self.replica.subscribe(sinks["live"])
        self.replica.subscribe(sinks["idle"], CLIENT + b"none", progress=1.0)
        self.replica.subscribe(sinks["local"], b"")
        self.replica.subscribe(sinks["snapshot"], begins_with_snapshot=True)
        self.replica.clock.advance(0)  # a thread reads it
        self.replica.hub.history.release_memory()
        self.replica.subscribe(sinks["file"], start=2)
        self.replica.clock.advance(0)
        self.replica.subscribe(sinks["history"], start=3)
        self.replica.hub.refusal = lambda: Unavailable("cut off")
        self.replica.disk.run_all()
        self.puts(4, 4)
        self.pass_time(5)
        told = [len(sink.revisions) + len(sink.items) + len(sink.marks) for sink in sinks.values()]
        self.assertEqual(told, [0] * len(sinks))
        resumes = {name: sinks[name].resume for name in names}
        self.assertEqual(
            resumes,
            {"live": 4, "history": 3, "file": 2, "snapshot": None, "idle": 4, "local": None},
        )
        self.assertIsNone(sinks["local"].error)

    def test_each_method_of_a_sink_fails(self) -> None:
        self.puts(2, 5)
        cases = (
            ("on_events", {"start": 3}, 3),
            ("snapshot", {"begins_with_snapshot": True, "read_snapshot": lambda _: pieces}, None),
            ("progress", {"progress": 1.0}, 6),
        )
        pieces = iter([([], True)])
        for method, options, resume in cases:
            sink = type("Failing", (Recorder,), {method: lambda *arguments: 1 / 0})()
            self.replica.hub.subscribe(Watch(prefix=CLIENT, **options), sink)
            self.pass_time(2)
            self.assertEqual((type(sink.error), sink.resume), (InternalError, resume), method)
            self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)
            self.assertEqual(self.replica.hub.count(CLIENT), 0)

    def test_end_fails(self) -> None:
        """The other subscriptions are still told."""
        self.replica.subscribe(type("Failing", (Recorder,), {"ended": lambda *arguments: 1 / 0})())
        self.replica.subscribe(self.sink)
        self.replica.hub.stop()
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)
        self.assertIsInstance(self.sink.error, Unavailable)

    def test_end_at_a_failed_transaction(self) -> None:
        """The revision to resume from is a new one, although a failed transaction has none."""
        self.replica.subscribe(self.sink)
        self.replica.do(put("a", "1"))
        self.replica.hub.refusal = lambda: Unavailable("cut off")
        self.replica.do(cas("a", "x", "y"))
        self.assertEqual((self.sink.revisions, self.sink.resume), ([2], 3))

    def test_local_events_not_read(self) -> None:
        """Events of the node itself are not kept, so who does not read them is ended."""
        self.replica.subscribe(self.sink, b"")
        self.sink.full = True
        self.replica.hub.publish_local({"StateChange": {}})
        self.assertIsInstance(self.sink.error, Overloaded)
        self.assertIsNone(self.sink.resume)
