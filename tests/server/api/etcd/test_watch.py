"""Watches of etcd's clients."""

from tests.selection import slow
from tests.server.api.etcd.watch_support import PROGRESS_SECONDS, WatchTestCase
from tests.support.commands import delete, put
from uring.core.etcd_protocol.messages import (
    Empty,
    WatchCancelRequest,
    WatchCreateRequest,
    WatchRequest,
)
from uring.core.keyspace.commands import Command, Compact, Txn
from uring.core.watch.recent_changes import PIECE_BYTES
from uring.core.watch.timeouts import STALL_SECONDS
from uring.errors import NoLeader
from uring.server.api.etcd.calls import receive
from uring.server.api.etcd.watch import NO_WATCH, WATCHES_MAX


class RangeTests(WatchTestCase):
    def test_ranges(self) -> None:
        """A watch gets the events of its range, and no others."""
        cases = [
            ((b"b", b""), ["b"]),
            ((b"b", b"c"), ["b", "b1", "b2"]),
            ((b"b1", b"c1"), ["b1", "b2", "c"]),
            ((b"b1", b"\0"), ["b1", "b2", "c"]),
            ((b"\0", b"\0"), ["a", "b", "b1", "b2", "c"]),
            ((b"", b"\0"), ["a", "b", "b1", "b2", "c"]),
        ]
        for (key, end), expected in cases:
            self.setUp()
            self.create(key, end)
            self.submit(*(put(name, "1") for name in ("a", "b", "b1", "b2", "c")))
            self.assertEqual([event.split()[1] for event in self.events()], expected, (key, end))

    def test_empty_range(self) -> None:
        """A watch of an empty range is refused."""
        response = self.create(b"b", b"a")
        self.assertEqual((response.watch_id, response.canceled), (NO_WATCH, True))
        self.assertEqual(response.cancel_reason, "mvcc: watcher range is empty")

    def test_filters(self) -> None:
        """A client can leave out puts or deletions."""
        for filter_, expected in (("NOPUT", "DELETE a 3"), ("NODELETE", "PUT a 2")):
            self.setUp()
            self.create(filters=(filter_,))
            self.submit(put("a", "1"), delete("a"))
            self.assertEqual(self.events(), [expected])

    def test_previous_values(self) -> None:
        """With prev_kv, events have the key before the change."""
        self.create(prev_kv=True)
        self.submit(put("a", "1"), put("a", "2"))
        values = [
            event.prev_kv.value if event.HasField("prev_kv") else None
            for response in self.taken()
            for event in response.events
        ]
        self.assertEqual(values, [None, b"1"])


class StartTests(WatchTestCase):
    def test_old(self) -> None:
        """A watch begins with the changes from its first revision on."""
        self.submit(put("a", "1"), put("a", "2"))
        self.create(start_revision=3)
        self.assertEqual(self.events(), ["PUT a 3"])

    def test_header(self) -> None:
        """The header has the newest revision, also if the watch does not want its changes."""
        self.submit(put("a1", "1"), put("a3", "1"))
        self.create(b"a1", b"a3", start_revision=1)
        (response,) = self.taken()
        self.assertEqual((len(response.events), response.header.revision), (1, 3))

    def test_future(self) -> None:
        """A watch of a future revision waits for it, however long that takes."""
        self.create(start_revision=4)
        self.clock.pump([1.0] * 100)
        self.submit(put("a", "1"), put("a", "2"), put("a", "3"))
        self.assertEqual(self.events(), ["PUT a 4"])

    def test_compacted(self) -> None:
        """A watch of changes that are no longer kept is cancelled; others on the stream go on."""
        self.create(b"b")
        self.submit(put("a", "1"), put("a", "2"), Compact(3))
        response = self.create(start_revision=2)
        self.assertEqual((response.canceled, response.compact_revision), (True, 3))
        self.assertTrue(self.taken()[0].created)
        self.submit(put("b", "1"))
        self.assertEqual(self.events(), ["PUT b 4"])

    def test_compacted_later(self) -> None:
        """A watch is cancelled if the next changes for a slow client were compacted."""
        self.create()
        self.stream.full = True
        self.submit(put("a", "1"), put("a", "2"), Compact(3))
        self.stream.full = False
        self.watches.resumed()
        (response,) = self.taken()
        self.assertEqual((response.canceled, response.compact_revision), (True, 3))

    def test_fragments(self) -> None:
        """Clients that ask for it get the events of a large transaction in several responses."""
        for fragment, counts in ((False, [3]), (True, [2, 1])):
            self.setUp()
            self.create(b"\0", b"\0", fragment=fragment)
            puts = [put(key, "x" * 500_000) for key in "abc"]
            self.submit(Txn((), tuple(puts)))
            responses = self.taken()
            self.assertEqual([len(each.events) for each in responses], counts)
            self.assertEqual(
                [each.fragment for each in responses], [fragment, False][-len(counts) :]
            )

    def test_large_transactions(self) -> None:
        """Large transactions come in different responses, also if they are applied together."""
        self.create(b"\0", b"\0")
        large = tuple(put(key, "x" * 500_000) for key in "abc")
        commands: list[Command] = [put("a", "1"), put("b", "1"), Txn((), large), put("a", "2")]
        self.engine._apply(commands, lambda results: None)
        responses = self.taken()
        found = [(each.header.revision, len(each.events)) for each in responses if each.header]
        self.assertEqual(found, [(3, 2), (4, 3), (5, 1)])
        self.assertFalse(any(each.fragment for each in responses))

    def test_transaction(self) -> None:
        """All events of a transaction come in one response."""
        self.create(b"\0", b"\0")
        self.submit(Txn((), (put("a", "1"), put("b", "1"))))
        (response,) = self.taken()
        self.assertEqual(len(response.events), 2)


class StreamTests(WatchTestCase):
    def test_ids(self) -> None:
        """IDs are counted, or chosen by the client."""
        self.assertEqual([self.create().watch_id for _ in range(2)], [0, 1])
        self.assertEqual(self.create(watch_id=2).watch_id, 2)
        self.assertEqual(self.create().watch_id, 3)
        response = self.create(watch_id=2)
        self.assertEqual((response.watch_id, response.canceled), (NO_WATCH, True))

    def test_cancel(self) -> None:
        """A cancelled watch gets no more events."""
        self.create()
        self.watches.received(WatchRequest(cancel_request=WatchCancelRequest(watch_id=0)))
        (response,) = self.taken()
        self.assertTrue(response.canceled)
        self.submit(put("a", "1"))
        self.assertEqual(self.taken(), [])

    def test_progress(self) -> None:
        """Clients get the present revision if they ask for it, or after a time without events."""
        self.create(progress_notify=True)
        self.submit(put("b", "1"))
        self.watches.received(WatchRequest(progress_request=Empty()))
        (response,) = self.taken()
        self.assertEqual((response.watch_id, response.header.revision), (NO_WATCH, 2))
        self.clock.advance(PROGRESS_SECONDS)
        self.engine.hub.sweep()
        (response,) = self.taken()
        self.assertEqual((response.watch_id, response.events), (0, []))

    def test_progress_despite_other_events(self) -> None:
        """Events of other keys do not delay the present revision."""
        self.create(progress_notify=True)
        self.clock.advance(PROGRESS_SECONDS / 2)
        self.submit(put("ab", "1"))
        self.clock.advance(PROGRESS_SECONDS / 2)
        self.engine.hub.sweep()
        self.assertEqual(len(self.taken()), 1)

    def test_progress_before_the_start(self) -> None:
        """No revision is confirmed that is earlier than the start of a watch."""
        self.create(progress_notify=True, start_revision=3)
        for expected in (0, 2):
            self.submit(put("b", "1"))
            self.watches.received(WatchRequest(progress_request=Empty()))
            self.clock.advance(PROGRESS_SECONDS)
            self.engine.hub.sweep()
            self.assertEqual(len(self.taken()), expected)

    def test_watches_with_other_options(self) -> None:
        """Only equal watches share their encoded events."""
        self.submit(put("a", "1"))
        for options in ({}, {}, {"prev_kv": True}, {"filters": ("NOPUT",)}, {"start_revision": 4}):
            self.create(**options)
        self.engine._apply([put("a", "2"), delete("a")], lambda results: None)  # in one entry
        got = [
            (each.watch_id, len(each.events), each.events[0].HasField("prev_kv"))
            for each in self.taken()
        ]
        self.assertEqual(
            got, [(0, 2, False), (1, 2, False), (2, 2, True), (3, 1, False), (4, 1, False)]
        )

    def test_progress_of_a_slow_watch(self) -> None:
        """While events are missing, no revision is confirmed."""
        self.create()
        self.stream.full = True
        self.submit(put("a", "1"))
        self.watches.received(WatchRequest(progress_request=Empty()))
        self.assertEqual(self.taken(), [])

    @slow
    def test_limit(self) -> None:
        """A stream has a limited number of watches."""
        for _ in range(WATCHES_MAX):
            self.create()
        response = self.create()
        self.assertTrue(response.canceled)
        self.assertIn(str(WATCHES_MAX), response.cancel_reason)

    def test_slow_client(self) -> None:
        """While a client does not read, nothing is queued for it; later it gets every change."""
        self.create()
        self.stream.full = True
        value = "x" * (PIECE_BYTES // 4)
        for _ in range(40):
            self.submit(put("a", value))
            self.settle()
        self.assertEqual(self.taken(), [])
        self.stream.full = False
        self.watches.resumed()
        self.assertEqual(self.events(), [f"PUT a {revision}" for revision in range(2, 42)])

    def test_stalled_client(self) -> None:
        """If a client reads nothing for long, the stream ends with all its watches."""
        self.create(b"a")
        self.create(b"b")
        self.stream.full = True
        self.submit(put("a", "1"))
        self.clock.advance(STALL_SECONDS + 1)
        self.engine.hub.sweep()
        self.assertIsNotNone(self.stream.error)
        self.assertEqual(self.engine.hub._all, {})

    def test_unavailable(self) -> None:
        """If the node cannot serve another watch, the stream ends with all its watches."""
        self.create()
        self.engine.stopping = True
        receive(
            self.watches, self.stream, WatchRequest(create_request=WatchCreateRequest(key=b"b"))
        )
        assert self.stream.error is not None
        self.assertEqual(self.stream.error.code, 14)
        self.assertEqual(self.engine.hub._all, {})

    def test_close(self) -> None:
        """All watches end with their stream."""
        self.create()
        self.watches.closed()
        self.assertEqual(self.engine.hub._all, {})

    def test_ended_by_the_node(self) -> None:
        """If the node ends a watch, the stream ends, so that the client starts it again."""
        self.create()
        self.engine.hub.stop()
        assert self.stream.error is not None
        self.assertEqual(self.stream.error.code, 14)


class NoLeaderTests(WatchTestCase):
    def setUp(self) -> None:
        super().setUp()
        access = self.engine.access
        self.engine.hub.refusal = lambda: None if access.is_current else NoLeader()

    def lose_leader(self) -> None:
        self.engine.access.is_current = False
        self.clock.advance(1.0)
        self.engine.hub.sweep()

    def tick(self, is_current: bool) -> None:
        self.engine.access.is_current = is_current

    def test_running(self) -> None:
        """A watch sends nothing while there is no leader, and then continues without a gap."""
        self.create()
        self.submit(put("a", "1"))
        self.lose_leader()
        self.assertEqual(self.events(), ["PUT a 2"])
        self.submit(put("a", "2"), put("b", "1"))
        self.tick(False)
        self.watches.received(WatchRequest(progress_request=Empty()))
        self.assertEqual(self.taken(), [])
        self.tick(True)
        self.submit(put("a", "3"))
        self.assertEqual(self.events(), ["PUT a 3", "PUT a 5"])
        self.assertIsNone(self.stream.error)

    def test_slow_client(self) -> None:
        """A client that was behind when the leader was lost gets each change once."""
        self.create()
        self.stream.full = True
        self.submit(put("a", "1"))
        self.lose_leader()
        self.submit(put("a", "2"))
        self.stream.full = False
        self.watches.resumed()
        self.assertEqual(self.taken(), [])
        self.tick(True)
        self.assertEqual(self.events(), ["PUT a 2", "PUT a 3"])

    def test_future(self) -> None:
        """A watch of a future revision still waits for it after a change of the leader."""
        self.create(start_revision=4)
        self.lose_leader()
        self.tick(True)
        self.submit(put("a", "1"), put("a", "2"), put("a", "3"))
        self.assertEqual(self.events(), ["PUT a 4"])

    def test_new(self) -> None:
        """A watch that is created without a leader begins when there is one."""
        self.lose_leader()
        for start_revision in (0, 2):
            request = WatchCreateRequest(key=b"a", start_revision=start_revision)
            self.watches.received(WatchRequest(create_request=request))
        self.submit(put("a", "1"))
        self.assertEqual(self.taken(), [])
        self.tick(True)
        created = self.taken()
        self.assertEqual([each.created for each in created[:2]], [True, True])
        self.assertEqual([len(each.events) for each in created[2:]], [1])
        self.submit(put("a", "2"))
        self.assertEqual(self.events(), ["PUT a 3"] * 2)

    def test_compacted(self) -> None:
        """A watch is cancelled if its next changes were compacted while there was no leader."""
        self.create()
        self.lose_leader()
        self.submit(put("a", "1"), put("a", "2"), Compact(3))
        self.tick(True)
        (response,) = self.taken()
        self.assertEqual((response.canceled, response.compact_revision), (True, 3))

    def test_cancelled(self) -> None:
        """Neither a cancelled watch nor those of a closed stream begin again."""
        for _ in range(2):
            self.create()
        self.lose_leader()
        self.watches.received(WatchRequest(cancel_request=WatchCancelRequest(watch_id=0)))
        self.watches.closed()
        self.tick(True)
        self.assertEqual(self.engine.hub._all, {})

    def test_removed_member(self) -> None:
        """The stream ends if the node turns out to be no member any more."""
        self.create()
        self.lose_leader()
        self.engine.known.clear()
        self.tick(False)
        assert self.stream.error is not None
        self.assertEqual(self.stream.error.code, 14)

    def test_leader_needed(self) -> None:
        """Clients can ask for an error, which they get after three election timeouts."""
        self.stream.needs_leader = True
        self.create()
        self.lose_leader()
        self.tick(False)
        self.assertIsNone(self.stream.error)
        self.engine.silent_elections = 3
        self.tick(False)
        assert self.stream.error is not None
        self.assertEqual(self.stream.error.code, 14)
