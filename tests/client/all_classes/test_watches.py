"""Watches."""

from tests.client.all_classes.base import for_all_classes
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import Change, Snapshot, delete_op, put_op
from uring.client.watches import watch as watching
from uring.errors import BadRequest


def key_of(change):
    return change.key


@for_all_classes(fallbacks=True)
class WatchTests:
    def test_from_now_on(self):
        """A watch gets the changes after the beginning of its block, and only those."""
        self.client.put("a/0", "x")
        with self.client.watch(prefix="a/") as watch, self.client.watch(prefix="a/") as same:
            self.client.put("b", "x")
            revision = self.client.put("a/1", "x")
            self.assertEqual((key_of(next(watch)), watch.next), ("a/1", revision + 1))
            self.assertEqual(key_of(same.read(WAIT_SECONDS)), "a/1")
            self.assertIsNone(watch.read(0.01))
        self.assertIsNone(next(watch, None))

    def test_a_watch_can_start_with_a_snapshot(self):
        self.client.put("a/0", "x")
        with self.client.watch(prefix="a/", snapshot=True) as watch:
            first = next(watch)
            self.assertIsInstance(first, Snapshot)
            self.assertEqual([item["key"] for item in first.items], ["a/0"])

    @slow
    def test_lost_connections(self):
        """Each change comes once, in order."""
        other = self.new_client()
        with self.client.watch(prefix="a/") as watch:
            for round_ in range(3):
                self.relay.cut()
                keys = [f"a/{round_}/{n}" for n in range(3)]
                other.txn(then=[put_op(key, "x") for key in keys])
                self.assertEqual([key_of(next(watch)) for _ in keys], keys)

    @slow
    def test_slow_reader(self):
        """A reader that is behind misses nothing, and does not hold up calls."""
        self.patch(watching, "WAITING_MAX", 4)
        keys = [f"a/{n:02}" for n in range(30)]
        with self.client.watch(prefix="a/") as watch:
            self.client.txn(then=[put_op(key, "x") for key in keys[:20]])
            for key in keys[20:]:
                self.client.put(key, "x")
            self.assertEqual([key_of(next(watch)) for _ in keys], keys)

    def test_a_rejected_watch_raises_the_error(self):
        self.patch(watching, "CHANNELS", ["nothing"])
        with self.client.watch("nothing") as watch:
            self.assertRaises(BadRequest, next, watch)

    def test_an_unknown_channel_is_refused_with_advice(self):
        error = self.assertRaises(BadRequest, self.client.watch, "config")
        self.assertIn("watch(prefix='config')", str(error))
        self.assertRaises(BadRequest, self.client.watch, "a/", prefix="b/")

    def test_keys_and_values_are_decoded(self):
        self.client.put("a/0", b"\xff")
        with self.client.watch("a/", snapshot=True) as watch:
            self.assertEqual([(it.key, it.value) for it in next(watch).keys], [("a/0", b"\xff")])
            self.client.put("b", "outside")
            self.client.put("a/1", b"\xfe")
            self.client.cas("a/2", None, "")
            self.client.txn(then=[put_op("a/\udcff", "x")])
            self.client.txn(then=[delete_op("a/\udcff")])
            changes = [watch.read(WAIT_SECONDS) for _ in range(4)]
        self.assertEqual(
            [(each.kind, each.key, each.value) for each in changes],
            [
                ("put", "a/1", b"\xfe"),
                ("put", "a/2", ""),
                ("put", "a/\udcff", "x"),
                ("delete", "a/\udcff", None),
            ],
        )

    def test_events_that_change_no_key_have_no_value(self):
        conflict = Change("kv", 1, {"CasConflict": {"key": "a/1", "new": "x"}})
        self.assertEqual((conflict.kind, conflict.key, conflict.value), ("conflict", "a/1", None))
        added = Change("mring", 1, {"NodeAdded": {"node": "a"}})
        self.assertEqual((added.kind, added.key, added.value), ("node_added", "", None))

    def test_closed_client(self):
        """Closing the client ends a watch that another thread reads."""
        with self.client.watch(prefix="a/") as watch:
            reading = self.in_thread(next, watch, "the end")
            self.client.close()
            self.assertEqual(reading.result(WAIT_SECONDS), "the end")
