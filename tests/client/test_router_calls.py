"""The requests that a router's workers send, in the simulator."""

from unittest.mock import patch

from tests.client.named_rings.scenario import Scenario
from uring.client.routers.calls import RouterCalls, list_routers
from uring.client.transport.rest_operations import ROUTES
from uring.errors import NotFound, PreconditionFailed


class SecretTests(Scenario):
    def secret(self, name):
        return RouterCalls(self.operator.client._context, name, ttl=5).secret()

    def test_secret_belongs_to_the_name(self):
        first, second, other = (self.result(self.secret(name)) for name in ("ä ?", "ä ?", ".."))
        self.assertEqual((len(first), second), (32, first))
        self.assertNotEqual(other, first)

    def test_older_node_is_reported_as_needing_an_upgrade(self):
        self.enterContext(patch.dict(ROUTES, {"GetRouterSecret": "POST /unknown/:router"}))
        self.assert_fails(PreconditionFailed, "upgrade them", self.secret("chats"))


class ReadTests(Scenario):
    def test_older_node_is_told_apart_from_a_missing_router(self):
        context = self.operator.client._context
        calls = RouterCalls(context, "chats")
        self.assert_fails(NotFound, "no running worker", calls.summary())
        self.assert_fails(NotFound, "owns this key", calls.owner("a"))
        routes = {name: route.replace("/routers", "/unknown") for name, route in ROUTES.items()}
        self.enterContext(patch.dict(ROUTES, routes))
        for call in (calls.summary(), calls.owner("a"), list_routers(context)):
            self.assert_fails(PreconditionFailed, "upgrade them", call)
