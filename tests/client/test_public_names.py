"""Programs need no imports from internal modules."""

import inspect

from twisted.trial.unittest import SynchronousTestCase

import uring.client.asyncio
import uring.client.errors
import uring.client.sync
import uring.errors

CLIENTS = (uring.client, uring.client.asyncio, uring.client.sync)


class PublicNameTests(SynchronousTestCase):
    def test_each_error_can_be_imported_beside_each_client(self):
        for source in (uring.errors, uring.client.errors):
            for name, kind in inspect.getmembers(source, inspect.isclass):
                if issubclass(kind, uring.errors.UringError):
                    for module in CLIENTS:
                        self.assertIn(name, module.__all__)
                        self.assertIs(getattr(module, name), kind)
