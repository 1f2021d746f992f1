"""Programs need no imports from internal modules."""

import inspect

from twisted.trial.unittest import SynchronousTestCase

import uring.client.asyncio
import uring.client.errors
import uring.client.sync
import uring.errors
from tests.selection import slow
from uring.integrations import django, sqlalchemy
from uring.testing import UringNode, fresh_node

CLIENTS = (uring.client, uring.client.asyncio, uring.client.sync)


class PublicNameTests(SynchronousTestCase):
    def test_each_error_can_be_imported_beside_each_client(self):
        for source in (uring.errors, uring.client.errors):
            for name, kind in inspect.getmembers(source, inspect.isclass):
                if issubclass(kind, uring.errors.UringError):
                    for module in CLIENTS:
                        self.assertIn(name, module.__all__)
                        self.assertIs(getattr(module, name), kind)

    def test_the_types_of_options_are_public(self):
        for module in (*CLIENTS, django, sqlalchemy):
            self.assertIn("after", module.TimerArguments.__annotations__)
        for module in (django, sqlalchemy):
            self.assertIn("retries", module.HandlerOptions.__annotations__)
            self.assertIn("every", module.ScheduleOptions.__annotations__)

    @slow
    def test_a_fresh_node_comes_from_the_testing_module(self):
        with fresh_node() as node, uring.client.sync.Client() as client:
            self.assertIsInstance(node, UringNode)
            client.put("a", "b")
            self.assertEqual(client.address, node.endpoint)
