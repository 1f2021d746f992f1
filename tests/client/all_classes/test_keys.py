"""Keys, transactions, leases and the calls that only REST has."""

import io

from tests.client.all_classes.base import for_all_classes
from tests.selection import slow
from uring.client import Swap, compare, delete_op, get_op, put_op
from uring.client.calls import keys as key_calls
from uring.errors import BadRequest, Conflict, NotFound, PreconditionFailed


@for_all_classes(fallbacks=True)
class KeyTests:
    @slow
    def test_values(self):
        """Texts and bytes of any size come back as they were stored, under any key."""
        client = self.client
        values = ("", "käse", b"\x00\xff", "x" * 70_000, "\n" * 2**20, b"\xff" * 2**20)
        for key, value in zip(("a", "a/b?c", "ä %2F", "x/cas", "e", "f"), values, strict=True):
            revision = client.put(key, value)
            item = client.get(key, detail=True)
            self.assertEqual((item.key, item.revision), (key, revision))
            self.assertTrue(item.value == client.get(key) == client.delete(key) == value)
            self.assertIsNone(client.get(key))
            self.assertIsNone(client.delete(key))

    def test_conditions(self):
        """A put or delete whose condition does not hold changes nothing."""
        client = self.client
        revision = client.put("k", "1", absent=True)
        self.assertRaises(PreconditionFailed, client.put, "k", "2", absent=True)
        self.assertRaises(PreconditionFailed, client.put, "k", "2", revision=revision + 1)
        self.assertRaises(PreconditionFailed, client.delete, "k", revision=revision + 1)
        self.assertEqual(client.cas("k", "0", "2"), Swap(False, "1"))
        newer = client.put("k", "2", revision=revision)
        self.assertEqual(client.get("k", revision=revision), "1")
        self.assertEqual(client.get("k", stale=True), "2")
        self.assertEqual(client.delete("k", revision=newer), "2")
        self.assertEqual(client.cas("k", None, "3"), Swap(True))

    def test_only_a_successful_swap_or_transaction_is_true(self):
        self.assertTrue(self.client.cas("k", None, "1"))
        self.assertFalse(self.client.cas("k", None, "2"))
        with self.client.lock("l") as lock:
            for each in (self.client, lock):
                self.assertTrue(each.txn([compare("k", "value", "1")], [get_op("k")]))
                self.assertFalse(each.txn([compare("k", "value", "2")], [get_op("k")]))

    def test_delete_prefix_deletes_all_matching_keys_in_steps(self):
        self.patch(key_calls, "DELETED_PER_REQUEST", 2)
        self.client.txn(then=[put_op(key, "") for key in ("a", "a?/1", "a?/ä", "a?/\udcff", "b")])
        self.assertRaises(ValueError, self.client.delete_prefix, "")
        self.assertEqual(self.client.delete_prefix("a?/"), 3)
        self.assertEqual((self.keys("a"), self.client.delete_prefix("a?/")), (["a"], 0))

    def test_transactions_and_pages(self):
        client = self.client
        done = client.txn(
            [compare("a/1", "created", 0)], [put_op(f"a/{n}", "x") for n in (1, 2, 3)]
        )
        self.assertTrue(done.succeeded)
        failed = client.txn([compare("a/1", "value", "y")], [delete_op("a/1")], [get_op("a/2")])
        self.assertEqual((failed.succeeded, failed.results[0].key), (False, "a/2"))
        first = client.page("a/", limit=2)
        self.assertEqual([item.key for item in client.page("a/", first.cursor).items], ["a/3"])
        self.assertEqual(self.keys("a/"), ["a/1", "a/2", "a/3"])

    def test_revoking_a_lease_deletes_its_keys(self):
        client = self.client
        lease = client.grant(30)
        client.put("here", "me", lease=lease)
        self.assertEqual((client.keep_alive(lease), client.lease_keys(lease)), (30, ["here"]))
        client.revoke(lease)
        self.assertIsNone(client.get("here"))
        for call in (client.keep_alive, client.revoke, client.lease_ttl):
            self.assertRaises(NotFound, call, lease)
        self.assertRaises(Conflict, client.put, "here", "me", lease=lease)

    def test_lost_answer(self):
        """A write whose answer is lost takes effect once, and has its first result."""
        self.client.put("k", "1")
        self.relay.loses_answer = True
        self.assertEqual(self.client.cas("k", "1", "2"), Swap(True))
        self.assertFalse(self.relay.loses_answer)

    def test_status_and_backup_work(self):
        self.assertEqual(self.client.status()["role"], "Leader")
        file, sizes = io.BytesIO(), []
        self.client.backup(file, sizes.append)
        self.assertEqual(sum(sizes), len(file.getvalue()))
        self.assertTrue(sizes)

    def test_wrong_arguments(self):
        """They are refused in plain words, before anything is sent."""
        client = self.client
        for kind, words, call in (
            (TypeError, "str or bytes, not int", lambda: client.put("k", 5)),
            (TypeError, "key must be a string", lambda: client.get(b"k")),
            (TypeError, "lease must be an integer", lambda: client.put("k", "v", lease="7")),
            (TypeError, "then must be a list", lambda: client.txn(then=put_op("k", "v"))),
            (TypeError, "cannot be sent", lambda: client.put("k", "\ud800")),
            (ValueError, "ttl must be from 1", lambda: client.lock("jobs", ttl=0.5)),
            (ValueError, "wait must be at least 0", lambda: client.lock("jobs", wait=-1)),
            (TypeError, "number of seconds", lambda: client.lock("jobs", wait="5")),
            (TypeError, "str or bytes", lambda: client.election("e").campaign({"host": 1})),
            (ValueError, "on_stuck", lambda: client.partitions("jobs", 4, on_stuck="die")),
            (TypeError, "must be an integer", lambda: client.partitions("jobs", "4")),
        ):
            error = self.assertRaises(kind, call)
            self.assertIn(words, str(error))
            self.assertIsInstance(error, BadRequest)
        self.assertEqual(self.relay.connections, 0)
