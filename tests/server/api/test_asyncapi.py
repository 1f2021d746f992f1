"""The AsyncAPI description of the WebSocket agrees with what a node accepts and sends."""

import json

from jsonschema import Draft202012Validator
from jsonschema.exceptions import best_match
from twisted.trial.unittest import SynchronousTestCase

from tests.server.api import entrances, retry_cases
from tests.server.api.entrances import FREE_LEASE, LEASE, LOCK_LEASE
from tests.server.api.multiplexed_peer import Peer
from tests.server.api.work_support import JOIN, WorkTestCase
from tests.support.each import for_each
from uring.core.auth.tokens import Token
from uring.core.keyspace.commands import Compact
from uring.errors import Unavailable
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.websocket.description.asyncapi import asyncapi
from uring.request_handlers.websocket.description.notices import EVENTS


def closed(schema):
    """Forbid undescribed fields.  The published schemas allow them, for later releases."""
    return {"additionalProperties": False, **schema} if "required" in schema else schema


DOCUMENT = json.loads(asyncapi(), object_hook=closed)
CHANGES = {name: case for name, case in retry_cases.CASES.items() if " /" not in name}
OTHERS = {
    **dict.fromkeys(("Control Status", "Control Version", "Control Stamp"), ({},)),
    **dict.fromkeys(("Status Get", "Version Get", "URing GetNodes", "URing Members"), ({},)),
    **dict.fromkeys(("MRing GetSize", "MRing GetRings", "MRing GetHandoffs"), ({},)),
    "KV Get": [{"key": "k"}],
    "KV Look": [{"key": "k"}],
    "KV List": [{"prefix": "jobs/"}, {"delimiter": "/", "limit": 2}],
    "KV KeepAlive": [{"lease": LEASE}],
    "KV Lease": [{"lease": LOCK_LEASE}],
    "KV Lock": [{"name": "jobs", "lease": FREE_LEASE}],
    "KV Unlock": [{"name": "jobs", "lease": LOCK_LEASE, "token": 1}],
    "MRing GetNodes": [{}, {"format": "ranges"}],
    "MRing GetVnode": [{"vnode": 1}, {"vnode": 1, "ring": "users"}],
    "MRing GetRing": [{"ring": "users"}],
    "MRing Plan": [{"add": ["x"]}, {"add": ["x"], "format": "ranges", "ring": "users"}],
    "MRing Renew": [{"lease": LEASE}],
    "URing GetNode": [{"id": 1}],
}
IN_CONVERSATIONS = {
    *("Control Select", "Control As", "Control Subscribe", "Control Unsubscribe", "Control Watch"),
    *(
        "Control Auth",
        "KV Holders",
        "Work Join",
        "Work Stopped",
        "Work Leave",
        "Work Failed",
        "Batch",
    ),
}


def mismatch(title, message):
    payload = {**DOCUMENT, "$ref": f"#/components/messages/{title}/payload"}
    return best_match(Draft202012Validator(payload).iter_errors(message))


def answer_to(name):
    reference = DOCUMENT["operations"][name.replace(" ", ".")]["reply"]["messages"][0]["$ref"]
    return reference.rpartition("/")[2]


class CommandTests(SynchronousTestCase):
    def test_the_schema_of_a_command_requires_its_fields(self):
        self.assertIsNone(mismatch("KV.Put", {"Put": {"rid": 1, "key": "a", "store": "b"}}))
        self.assertIsNotNone(mismatch("KV.Put", {"Put": {"rid": 1, "key": "a"}}))

    def test_same_name_in_two_protocols(self):
        of_ring, of_cluster = {"rid": 1, "node": "n1"}, {"rid": 1, "id": 2}
        self.assertIsNone(mismatch("MRing.AddNode", {"AddNode": of_ring}))
        self.assertIsNone(mismatch("URing.AddNode", {"AddNode": of_cluster}))
        self.assertIsNotNone(mismatch("URing.AddNode", {"AddNode": of_ring}))

    def test_every_command_but_cancel_has_an_answer_and_a_case(self):
        operations = DOCUMENT["operations"]
        names = {it.replace(".", " ") for it in operations if operations[it]["action"] == "receive"}
        names.remove("Control Cancel")
        own = {it for it in names if not (it.startswith("Work") and "KV." in answer_to(it))}
        self.assertEqual(own, {*CHANGES, *OTHERS, *IN_CONVERSATIONS})

    @for_each([*CHANGES, *OTHERS])
    def a_reply_fits_its_description(self, name):
        cluster = entrances.populated()
        protocol, command = name.replace("Control", "KV").split()
        case = CHANGES.get(name)
        for fields in OTHERS.get(name) or [case.body | (case.prepare(cluster) or {})]:
            code, data = cluster.websocket(protocol, command, fields)
            self.assertIsNone(mismatch(answer_to(name), {"rid": 1, "code": code, "data": data}))


class ConversationTests(WorkTestCase):
    place = {"assignments": "bots"}

    def described(self, peer):
        """Check the notices that ``peer`` has received, and return their names and events."""
        names = set()
        for message in peer.take():
            name = "Reply" if "code" in message else next(iter(message))
            self.assertIsNone(mismatch(name, message), message)
            names |= {name, *message.get("Msg", {}).get("msg", ())}
        return names

    def assert_answered(self, peer, name, /, **fields):
        peer.send(name.split()[1], **fields)
        self.engine.clock.advance(0)
        (reply,) = [each for each in peer.sent if "code" in each]
        peer.sent.remove(reply)
        self.assertIsNone(mismatch(answer_to(name), reply), reply)

    def test_a_workers_messages_fit(self):
        cluster, worker = entrances.Cluster(self.engine), self.connect(1)
        cluster.do("POST /assignments/bots/add", {"item": "a"})
        self.assert_answered(worker, "Work Join", rid=JOIN, lease=1, ttl=60, count=1, **self.place)
        self.pass_time()
        start = next(each["Start"] for each in worker.sent if "Start" in each)
        owned = {"join": JOIN, "partition": 0, "token": start["token"]}
        cluster.do("POST /assignments/bots/remove", {"item": "a"})
        self.assert_answered(worker, "Work Failed", error="OSError", **owned)
        cluster.do("POST /partitions/assignments:bots/drain", {"worker": "1"})
        self.assert_answered(worker, "Work Leave", join=JOIN)
        self.assert_answered(worker, "Work Stopped", **owned)
        self.ask("Revoke", lease=1)
        expected = {"Start", "Items", "ItemChanges", "Drained", "Stop", "Lost"}
        self.assertEqual(self.described(worker), expected)

    def test_the_reply_to_auth_fits(self):
        for token in (None, Token("1", b"", "write", ("p/",))):
            self.peer.session.authenticate = lambda text, it=token: Guard(self.engine, it)
            self.assert_answered(self.peer, "Control Auth", token="any")

    def test_a_locks_messages_and_refusals_fit(self):
        for lease in (1, 2, 3):
            self.assert_answered(self.peer, "KV Lock", rid=lease, name="l", lease=lease, ttl=5)
        self.assert_answered(self.peer, "KV Holders", name="l")
        self.peer.send("Revoke", lease=1)
        self.engine.clock.advance(0)
        self.engine.hub.end(Unavailable("no leader"))
        self.assertEqual(self.described(self.peer), {"Reply", "Lost", "Acquired", "Ended"})
        for command, fields in (("Get", {"key": "none"}), ("Put", {})):
            self.peer.send(command, **fields)
            self.assertIsNone(mismatch("Refusal", *self.peer.take()))

    def test_the_messages_and_events_of_watches_fit(self):
        cluster = entrances.populated()
        engine, peer = cluster.engine, Peer(cluster.engine)
        peer.send("Select", protocol="KV")
        for rid, channel in enumerate(("kv", "mring")):
            peer.send("Watch", rid=rid, channel=channel, snapshot=True, progress=1)
        peer.send("Watch", rid=2, channel="mring", **{"from": 2})
        peer.send("Subscribe", channel="ring", prefix="users")
        engine.clock.advance(0)
        for check in ("v", "other"):
            swap = {"key": "k", "check": check, "store": {"base64": "/w=="}}
            cluster.websocket("KV", "Cas", swap)
        cluster.do(f"POST /kv/k?lease={LEASE}", {"value": "w"})
        cluster.do("DELETE /kv/k")
        cluster.do("POST /mring/commit", retry_cases.plan("/mring", add=["n3"])(cluster))
        cluster.do("DELETE /mring/node/n3")
        retry_cases.second_worker(cluster)
        retry_cases.dead_mring_worker(cluster)
        cluster.do("POST /mring/abandon", {"node": "n1"})
        cluster.do("MRing FinishHandoff", retry_cases.handoff(cluster))
        engine.submit([Compact(engine.position().revision)], list)
        peer.send("Watch", rid=3, channel="kv", prefix="cart/", **{"from": 2})
        engine.clock.advance(2)
        engine.hub.sweep()
        peer.send("Unsubscribe", channel="ring")
        engine.hub.end(Unavailable("no leader"))
        events = {it.__name__ for channel in ("kv", "mring", "ring") for it in EVENTS[channel]}
        notices = {"Selected", "Subscribed", "Unsubscribed", "Msg", "Snapshot", "Compacted"}
        self.assertEqual(self.described(peer), {*events, *notices, "Progress", "Ended"})
