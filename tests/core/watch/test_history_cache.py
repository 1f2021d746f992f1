"""Subscriptions that are behind share the pieces of the history."""

from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.commands import put
from tests.support.watch_harness import Recorder, Replica
from uring.core.keyspace.records import CLIENT
from uring.core.watch import history_cache, hub, recent_changes


class SharingTests(SynchronousTestCase):
    def setUp(self):
        self.replica, self.reads = Replica(), 0
        for module in (hub, recent_changes):
            self.patch(module, "PIECE_BYTES", 1000)
        self.patch(recent_changes, "TAIL_BYTES", 3000)
        self.patch(history_cache, "CHANGES_BYTES", 10_000)
        read = self.replica.hub.read

        def counted(work, done):
            self.reads += 1
            return read(work, done)

        self.replica.hub.read = counted

    def subscribe(self, prefix, start):
        sink = Recorder()
        self.replica.subscribe(sink, CLIENT + prefix.encode(), start=start)
        return sink

    @slow
    def test_history_is_read_once(self):
        """This holds for quiet keys, also if the watches come one by one, and for busy ones."""
        for number in range(300):
            self.replica.do(put(f"busy/{number}", "x" * 50))
        self.replica.do(*[put(f"quiet/{number:02}", "") for number in range(50)])
        self.subscribe("busy/", 2)
        self.replica.settle()
        once, self.reads = self.reads, 0
        for number in range(50):
            sink = self.subscribe(f"quiet/{number:02}", 2)
            self.replica.settle()
            self.assertEqual(sink.changes, [(302 + number, f"quiet/{number:02}")])
        self.assertLessEqual(self.reads, 1)
        sinks = [self.subscribe("busy/", 2) for _ in range(50)]
        self.replica.settle()
        self.assertEqual({tuple(sink.revisions) for sink in sinks}, {tuple(range(2, 302))})
        self.assertLessEqual(self.reads, 2 * once)

    def test_unused_pieces_expire(self):
        """Also if other watches keep using the cache, as on a node whose clients come and go."""
        cache, counts = self.replica.hub._pieces, []
        for number in range(4 * int(hub.CACHE_SECONDS)):
            self.replica.do(put(f"key/{number}", ""))
            sink = Recorder()
            subscription = self.replica.subscribe(sink, CLIENT, start=2 + number)
            self.replica.settle()
            self.assertEqual(sink.changes, [(2 + number, f"key/{number}")])
            subscription.close()
            self.replica.clock.advance(1)
            self.replica.hub.sweep()
            counts.append(len(cache._pieces))
        self.assertEqual((counts[-1], max(counts)), (hub.CACHE_SECONDS, hub.CACHE_SECONDS))

    @slow
    def test_random_watches(self):
        """Each gets exactly its changes, whichever pieces the others have left in the cache."""
        self.patch(history_cache, "NAMES_BYTES", 3000)
        random, keys, watches = Random(1), [], []
        for _ in range(150):
            added = [
                random.choice(("a", "a", "ab", "b\na", "c")) for _ in range(random.randint(1, 3))
            ]
            self.replica.do(*[put(key, "x" * random.randrange(300)) for key in added])
            keys += added
            if random.random() < 0.3:
                prefix, start = (
                    random.choice(("", "a", "ab", "b", "d")),
                    random.randint(2, len(keys) + 1),
                )
                watches.append((prefix, start, self.subscribe(prefix, start)))
            self.replica.clock.advance(0)
            if random.random() < 0.3:
                self.replica.disk.run_all()
        self.replica.settle()
        for prefix, start, sink in watches:
            expected = [each for each in enumerate(keys, 2) if each[1].startswith(prefix)]
            self.assertEqual(sink.changes, [each for each in expected if each[0] >= start])
