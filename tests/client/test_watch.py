"""Watches: each change once, in order, despite lost connections."""

from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.support.watch_sockets import use_sockets
from uring.client import Client
from uring.client.watches import watch as watching
from uring.client.watches.watch import Change, News, Snapshot, Watch
from uring.errors import BadRequest, Forbidden, InternalError, Unauthorized, Unavailable
from uring.utils.runtime.twisted import DeferredFuture


class FakeSocket:
    """A connection whose messages the test sends."""

    def __init__(self) -> None:
        self.sent: list[dict[str, Any]] = []
        self.observer: Callable[[dict[str, Any]], None] | None = None
        self.closed = DeferredFuture()

    def send(self, message: dict[str, Any]) -> None:
        self.sent.append(message)

    def drop(self) -> None:
        if not self.closed.called:
            self.closed.callback(None)

    def say(self, **message: Any) -> None:
        assert self.observer is not None
        self.observer(message)

    def put(self, revision: int, **more: bool) -> None:
        event = {"Put": {"new": revision}}
        self.say(Msg={"channel": "kv", "revision": revision, "msg": event, **more})

    @property
    def wanted(self) -> dict[str, Any]:
        found: dict[str, Any] = self.sent[0]["Subscribe"]
        return found


class WatchTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = self.reactor = Clock()
        self.sockets: list[FakeSocket] = []
        self.away = False
        self.problem: Exception | None = None
        self.client = Client("a:1", "b:1", reactor=self.clock, http=self)
        use_sockets(self.client, self.connect_websocket)
        self.news: list[News] = []

    async def connect_websocket(self) -> Any:
        if self.away:
            raise Unavailable("nobody there")
        if self.problem is not None:
            raise self.problem
        self.sockets.append(FakeSocket())
        return self.sockets[-1]

    @property
    def moves(self) -> int:
        return self.client._context.transport.moves

    def watch(self, **options: Any) -> Watch:
        watch = self.client.watch(**options)
        watch.start()
        self.addCleanup(lambda: self.successResultOf(Deferred.fromCoroutine(watch.close())))
        return watch

    def read(self, watch: Watch) -> list[News]:
        """Return what can be read without waiting."""
        found = []
        while watch._queue:
            found.append(self.successResultOf(Deferred.fromCoroutine(watch.__anext__())))
        return found

    def revisions(self, watch: Watch) -> list[int]:
        return [news.revision for news in self.read(watch)]

    def again(self) -> FakeSocket:
        """Let the watch connect again."""
        self.clock.pump([0.05] * 100)
        return self.sockets[-1]

    def test_resumes_elsewhere(self) -> None:
        """After a lost connection, the watch resumes at another node."""
        watch = self.watch()
        (first,) = self.sockets
        self.assertNotIn("from", first.wanted)
        first.say(Subscribed={"rid": 1, "channel": "kv", "revision": 4})
        first.put(5)
        first.put(6)
        first.drop()
        second = self.again()
        self.assertEqual((self.moves, second.wanted["from"]), (1, 7))
        second.put(6)
        second.put(7)
        self.assertEqual(self.revisions(watch), [5, 6, 7])

    def test_lost_within_a_revision(self) -> None:
        """The other changes of a transaction follow on the next connection, each once."""
        watch = self.watch()
        (first,) = self.sockets
        first.say(Subscribed={"rid": 1, "channel": "kv", "revision": 4})
        first.put(5, more=True)
        first.drop()
        second = self.again()
        self.assertEqual(second.wanted["from"], 5)
        second.put(5, more=True)
        second.put(5, more=True)
        second.drop()
        third = self.again()
        for _ in range(2):
            third.put(5, more=True)
        third.put(5)
        third.put(6)
        self.assertEqual((self.revisions(watch), watch.next), ([5, 5, 5, 6], 7))

    def test_progress_of_a_lagging_node_duplicates_nothing(self) -> None:
        watch = self.watch(start=5)
        (first,) = self.sockets
        first.put(5, more=True)
        first.drop()
        lagging = self.again()
        lagging.say(Progress={"rid": 1, "revision": 3})
        lagging.drop()
        third = self.again()
        third.put(5, more=True)
        third.put(5)
        self.assertEqual((self.revisions(watch), watch.next), ([5, 5], 6))

    def test_resume_after_the_news_that_were_read(self) -> None:
        """A later watch begins with the first news that were not read."""
        watch = self.watch(start=3)
        (socket,) = self.sockets
        socket.say(Progress={"rid": 1, "revision": 8})
        self.assertEqual(watch.next, 9)
        for revision in (10, 11):
            socket.put(revision)
        socket.say(Progress={"rid": 1, "revision": 20})
        found = [watch.next]
        for _ in range(2):
            self.successResultOf(Deferred.fromCoroutine(watch.__anext__()))
            found.append(watch.next)
        self.assertEqual(found, [9, 11, 12])
        socket.say(Progress={"rid": 1, "revision": 21})
        self.assertEqual(watch.next, 22)

    def test_resume_within_a_snapshot(self) -> None:
        """A snapshot counts when all of it was read."""
        watch = self.watch(start=3)
        socket = self.sockets[0]
        socket.say(Compacted={"rid": 1, "revision": 500, "oldest": 400})
        for last in (False, True):
            socket.say(Snapshot={"rid": 1, "revision": 510, "items": [], "last": last})
        found = []
        for _ in range(2):
            self.successResultOf(Deferred.fromCoroutine(watch.__anext__()))
            found.append(watch.next)
        self.assertEqual(found, [3, 511])

    def test_lost_before_anything_happened(self) -> None:
        """Changes after the subscription are not missed if the connection is lost before them."""
        self.watch()
        self.sockets[0].say(Subscribed={"rid": 1, "channel": "kv", "revision": 4})
        self.sockets[0].drop()
        self.assertEqual(self.again().wanted["from"], 5)

    def enter_without_a_subscription(self) -> None:
        entering = Deferred.fromCoroutine(self.watch().__aenter__())
        self.clock.pump([1] * 30)
        self.successResultOf(entering)

    def test_watch_entered_in_an_outage_begins_with_a_snapshot(self) -> None:
        self.away = True
        self.enter_without_a_subscription()
        self.away = False
        self.assertIn("snapshot", self.again().wanted)

    def test_watch_entered_before_its_node_responds_begins_with_a_snapshot(self) -> None:
        self.enter_without_a_subscription()
        self.assertIn("snapshot", self.again().wanted)

    def test_progress(self) -> None:
        """Progress messages move the revision to resume from."""
        watch = self.watch(prefix="a/", start=3)
        self.assertEqual(self.sockets[0].wanted["from"], 3)
        self.assertEqual(self.sockets[0].wanted["prefix"], "a/")
        self.sockets[0].say(Progress={"rid": 1, "revision": 90})
        self.sockets[0].drop()
        self.assertEqual(self.again().wanted["from"], 91)
        self.assertEqual(self.read(watch), [])

    def test_snapshot(self) -> None:
        """An incomplete snapshot begins anew; then the changes after it follow."""
        watch = self.watch(snapshot=True)
        first = self.sockets[0]
        self.assertTrue(first.wanted["snapshot"])
        first.say(Snapshot={"rid": 1, "revision": 9, "items": [{"key": "a"}], "last": False})
        first.drop()
        second = self.again()
        self.assertTrue(second.wanted["snapshot"])
        second.say(Snapshot={"rid": 1, "revision": 10, "items": [{"key": "b"}], "last": False})
        second.say(Snapshot={"rid": 1, "revision": 10, "items": [], "last": True})
        second.put(11)
        second.drop()
        self.assertEqual(self.again().wanted["from"], 12)
        pieces = [piece for piece in self.read(watch) if isinstance(piece, Snapshot)]
        self.assertEqual([piece.begins for piece in pieces], [True, True, False])
        self.assertEqual([piece.ends for piece in pieces], [False, False, True])

    def test_compacted(self) -> None:
        """If the changes are compacted, a snapshot follows, also after a lost connection."""
        watch = self.watch(start=2)
        first = self.sockets[0]
        first.say(Compacted={"rid": 1, "revision": 500, "oldest": 400})
        first.drop()
        second = self.again()
        self.assertTrue(second.wanted["snapshot"])
        self.assertNotIn("from", second.wanted)
        second.say(Snapshot={"rid": 1, "revision": 510, "items": [], "last": True})
        self.assertEqual(self.read(watch), [Snapshot(510, (), True, True)])

    def test_conflicts_do_not_count(self) -> None:
        """A failed compare-and-swap does not hide the change of its revision."""
        watch = self.watch(start=5)
        conflict = {"CasConflict": {"key": "a"}}
        self.sockets[0].say(Msg={"channel": "kv", "revision": 5, "msg": conflict})
        self.sockets[0].put(5)
        self.assertEqual(
            self.read(watch), [Change("kv", 5, conflict), Change("kv", 5, {"Put": {"new": 5}})]
        )

    def test_ended(self) -> None:
        """If a node ends the subscription, the watch continues at another node."""
        self.watch(start=5)
        self.sockets[0].put(5)
        self.sockets[0].say(
            Ended={"rid": 1, "code": 503, "error": {"code": "overloaded"}, "from": 6}
        )
        self.assertEqual(self.again().wanted["from"], 6)

    def test_slow_reader(self) -> None:
        """The subscription of a slow reader ends, and resumes when the reader has caught up."""
        watch = self.watch(start=1)
        socket = self.sockets[0]
        for revision in range(1, watching.WAITING_MAX + 1):
            socket.put(revision)
        self.assertTrue(socket.closed.called)
        self.clock.pump([watching.PROGRESS_SECONDS] * 10)
        self.assertEqual(len(self.sockets), 1)
        self.assertEqual(self.revisions(watch), list(range(1, watching.WAITING_MAX + 1)))
        self.assertEqual(
            (self.sockets[1].wanted["from"], self.moves), (watching.WAITING_MAX + 1, 0)
        )

    def test_nobody_there(self) -> None:
        """While no node can be reached, the watch tries again with increasing pauses."""
        self.away = True
        watch = self.watch()
        self.clock.pump([0.05] * 200)
        self.assertLess(self.moves, 20)
        self.away = False
        self.again()
        self.assertEqual(len(self.sockets), 1)
        self.assertEqual(self.read(watch), [])

    def test_refused(self) -> None:
        """An error that every node would return is raised."""
        watch = self.watch(channel="mring")
        waiting = Deferred.fromCoroutine(watch.__anext__())
        self.sockets[0].say(rid=1, code=400, error={"detail": "there is no ring on etcd"})
        self.failureResultOf(waiting, BadRequest)

    def test_unwelcome(self) -> None:
        """A token that nodes reject for some seconds ends the watch; a new one does not."""

        def refuse_handshake() -> None:
            self.problem = Unauthorized("wrong token")

        def refuse_subscription() -> None:
            self.sockets[-1].say(rid=1, code=401, error={"detail": "who are you?"})

        def end_subscription() -> None:
            self.sockets[-1].say(Ended={"rid": 1, "code": 401, "error": {"code": "unauthorized"}})

        for refuse in (refuse_handshake, refuse_subscription, end_subscription):
            self.problem = None
            watch = self.watch()
            waiting = Deferred.fromCoroutine(watch.__anext__())
            for _ in range(2):  # rejected for a while, twice, and accepted in between
                for _ in range(3):
                    refuse()
                    self.sockets[-1].drop()
                    self.clock.pump([0.05] * 25)
                    self.assertNoResult(waiting)
                self.problem = None
                self.again().say(Subscribed={"rid": 1, "channel": "kv", "revision": 4})
                self.sockets[-1].drop()
                self.again()
            for _ in range(100):
                refuse()
                self.sockets[-1].drop()
                self.clock.pump([0.05] * 45)
                if waiting.called:
                    break
            self.failureResultOf(waiting, Unauthorized)
            connections = len(self.sockets)
            self.clock.pump([1.0] * 100)
            self.assertEqual(len(self.sockets), connections)

    def fail_at_node(self) -> None:
        self.sockets[-1].say(Subscribed={"rid": 1, "channel": "kv", "revision": 99})
        self.sockets[-1].say(Ended={"rid": 1, "code": 500, "error": {"code": InternalError.code}})
        self.again()

    def test_change_that_no_node_can_send(self) -> None:
        """The program gets the error, instead of a watch that begins again for ever."""
        waiting = Deferred.fromCoroutine(self.watch(start=5).__anext__())
        for _ in range(20):
            if not waiting.called:
                self.fail_at_node()
        self.failureResultOf(waiting, InternalError)

    def test_failures_with_progress_between_them(self) -> None:
        watch = self.watch(start=5)
        for revision in range(5, 25):
            self.sockets[-1].put(revision)
            self.fail_at_node()
        self.assertEqual(self.revisions(watch), list(range(5, 25)))
        self.assertEqual(self.sockets[-1].wanted["from"], 25)

    def test_forbidden(self) -> None:
        """A watch ends at once if its token has lost the permission."""
        watch = self.watch()
        waiting = Deferred.fromCoroutine(watch.__anext__())
        self.sockets[0].say(Ended={"rid": 1, "code": 403, "error": {"code": "forbidden"}})
        self.failureResultOf(waiting, Forbidden)

    def test_local_events(self) -> None:
        """Events of the channel "uring" are passed on, and not resumed."""
        watch = self.watch(channel="uring")
        event = {"StateChange": {"node": 1}}
        for _ in range(2):
            self.sockets[0].say(Msg={"channel": "uring", "revision": 7, "msg": event})
        self.sockets[0].drop()
        self.assertNotIn("from", self.again().wanted)
        self.assertEqual(self.read(watch), [Change("uring", 7, event)] * 2)
