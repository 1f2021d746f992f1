"""The requests that a router's workers send, in the simulator."""

from tests.client.named_rings.scenario import Scenario
from uring.client.routers.calls import RouterCalls
from uring.errors import NotFound


class SecretTests(Scenario):
    def secret(self, name):
        return RouterCalls(self.operator.client._context, name, ttl=5).secret()

    def test_secret_belongs_to_the_name(self):
        first, second, other = (self.result(self.secret(name)) for name in ("ä ?", "ä ?", ".."))
        self.assertEqual((len(first), second), (32, first))
        self.assertNotEqual(other, first)


class ReadTests(Scenario):
    def test_a_missing_router_is_not_found(self):
        context = self.operator.client._context
        calls = RouterCalls(context, "chats")
        self.assert_fails(NotFound, "no running worker", calls.summary())
        self.assert_fails(NotFound, "owns this key", calls.owner("a"))
