"""The AsyncAPI description of the WebSocket."""

import json

from jsonschema import Draft202012Validator

from tests.support.http import SiteTestCase
from uring.request_handlers.websocket.asyncapi import asyncapi

DOCUMENT = json.loads(asyncapi())


def fits(title, message):
    payload = {**DOCUMENT, "$ref": f"#/components/messages/{title}/payload"}
    return Draft202012Validator(payload).is_valid(message)


class DescriptionTests(SiteTestCase):
    def test_the_schema_of_a_command_requires_its_fields(self):
        self.assertTrue(fits("KV.Put", {"Put": {"rid": 1, "key": "a", "store": "b"}}))
        self.assertFalse(fits("KV.Put", {"Put": {"rid": 1, "key": "a"}}))

    def test_same_name_in_two_protocols(self):
        of_ring, of_cluster = {"rid": 1, "node": "n1"}, {"rid": 1, "id": 2}
        self.assertTrue(fits("MRing.AddNode", {"AddNode": of_ring}))
        self.assertTrue(fits("URing.AddNode", {"AddNode": of_cluster}))
        self.assertFalse(fits("URing.AddNode", {"AddNode": of_ring}))

    async def test_messages_of_a_node(self):
        socket = await self.websocket("KV")
        self.assertTrue(fits("Reply", await socket.ask({"Get": {"rid": 1, "key": "a"}})))
        subscribed = await socket.ask({"Subscribe": {"rid": 2, "channel": "kv"}})
        self.assertTrue(fits("Subscribed", subscribed))
        unsubscribed = await socket.ask({"Unsubscribe": {"rid": 3, "channel": "kv"}})
        self.assertTrue(fits("Unsubscribed", unsubscribed))
