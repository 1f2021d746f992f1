"""Copies of requests that arrive after their call has ended, and after it was undone."""

from tests.server.api.session_support import SessionTestCase
from uring.core.keyspace import idempotency
from uring.core.keyspace.commands import Step, Txn
from uring.request_handlers.idempotent_tasks import run_once
from uring.request_handlers.rings import mring as ring


class LateCopyTests(SessionTestCase):
    def setUp(self):
        super().setUp()
        self.select("MRing")
        self.send("SetSize", size=8)
        self.call = {"idempotency_key": "call", "stamp": self.send("Stamp")["data"]}

    def send(self, name, /, **fields):
        return self.ask({name: {"rid": 1, **fields}})

    def nodes(self):
        return [each["id"] for each in self.send("GetNodes")["data"]]

    def test_a_late_duplicate_does_not_undo_a_later_change(self):
        self.send("AddNode", node="a", **self.call)
        self.send("RemoveNode", node="a")
        self.assertEqual(self.send("AddNode", node="a", **self.call)["code"], 200)
        self.assertEqual(self.nodes(), [])

    def test_call_without_effect(self):
        self.send("AddNode", node="a")
        self.send("AddNode", node="a", **self.call)
        self.send("RemoveNode", node="a")
        self.send("AddNode", node="a", **self.call)
        self.assertEqual(self.nodes(), [])

    def test_a_failed_call_stays_failed_when_it_is_retried(self):
        self.assertEqual(self.send("RemoveNode", node="a", **self.call)["code"], 404)
        self.send("AddNode", node="a")
        self.assertEqual(self.send("RemoveNode", node="a", **self.call)["code"], 409)
        self.assertEqual(self.nodes(), ["a"])

    def test_key_of_another_request_is_refused(self):
        self.send("AddNode", node="a", **self.call)
        for name, fields in (
            ("AddNode", {"node": "b"}),
            ("AddNode", {"node": "a", "weight": 2}),
            ("RemoveNode", {"node": "a"}),
            ("Abandon", {"node": "a"}),
        ):
            self.assertEqual(self.send(name, **fields, **self.call)["code"], 422, name)
        self.assertEqual(self.nodes(), ["a"])

    def test_key_of_a_write_is_refused(self):
        self.select("KV")
        self.send("Put", key="a", store="", **self.call)
        self.select("MRing")
        self.assertEqual(self.send("AddNode", node="a", **self.call)["code"], 422)

    def test_key_of_a_call_without_a_claim_confirms_nothing(self):
        """A node of release 0.4 has finished the call."""
        self.engine.submit([Step("call", Txn((), ()), self.call["stamp"])], lambda results: None)
        for _ in range(2):
            reply = self.send("AddNode", node="a", **self.call)
            self.assertEqual((reply["error"]["code"], self.nodes()), ("outcome_unknown", []))

    def test_key_with_a_forgotten_claim_confirms_nothing(self):
        self.patch(idempotency, "ONCE_KEPT_MAX", 1)
        self.send("AddNode", node="a", **self.call)
        call = {**self.call, "stamp": self.send("Stamp")["data"]}
        reply = self.send("AddNode", node="b", **call)
        self.assertEqual((reply["error"]["code"], self.nodes()), ("outcome_unknown", ["a"]))

    def test_request_can_be_retried_through_rest(self):
        self.send("AddNode", node="a", **self.call)
        retry = run_once(self.engine, ring.AddNode("a"), "call", self.call["stamp"])
        self.assertEqual(self.successResultOf(retry)[0], 200)

    def test_a_forgotten_call_is_rejected(self):
        self.patch(idempotency, "ONCE_KEPT_MAX", 1)
        self.send("AddNode", node="a", **self.call)
        self.send("RemoveNode", node="a", idempotency_key="other", stamp=self.send("Stamp")["data"])
        reply = self.send("AddNode", node="a", **self.call)
        self.assertEqual((reply["error"]["code"], self.nodes()), ("stamp_expired", []))

    def test_join(self):
        """A Join ends the lease of the earlier one with its instance."""
        member = {"node": "a", "instance": "i", "address": "host:1"}
        lease = self.send("Join", **member, **self.call)["data"]["lease"]
        self.assertEqual(self.send("Join", **member, **self.call)["code"], 409)
        self.assertEqual(self.send("Renew", lease=lease)["code"], 200)

    def test_a_late_duplicate_does_not_reacquire_a_released_lock(self):
        self.select("KV")
        lock = {"name": "jobs", "lease": 2**52}
        token = self.send("Lock", ttl=60, **lock)["data"]["token"]
        self.session.received(b'{"Cancel":{"rid":1}}')
        self.send("Unlock", token=token, **lock)
        self.assertEqual(self.send("Lock", ttl=60, **lock)["code"], 404)
        self.assertEqual(self.send("List", prefix="jobs")["data"]["items"], [])

    def test_stamp_without_key(self):
        self.assertEqual(self.send("AddNode", node="a", stamp=1)["code"], 400)
        self.select("KV")
        reply = self.send("Put", key="a", store="", stamp=1)
        self.assertIn("needs an idempotency key", reply["error"]["detail"])
