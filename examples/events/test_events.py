"""The service's test: ``PYTHONPATH=. trial test_events``."""

from tempfile import TemporaryDirectory

import events
import feed
import treq
from twisted.internet import reactor
from twisted.trial.unittest import TestCase
from twisted.web.server import Site

from uring.client import Client
from uring.integrations.twisted import AsyncService
from uring.testing import fresh_node


class EventTests(TestCase):
    async def test_a_replay_changes_no_sum(self):
        self.enterContext(fresh_node())
        directory = self.enterContext(TemporaryDirectory())
        client = Client()
        self.addCleanup(client.close)
        source = reactor.listenTCP(0, Site(feed.app.resource()), interface="127.0.0.1")
        self.addCleanup(source.stopListening)
        url = f"http://127.0.0.1:{source.getHost().port}"
        await client.ring("sums").create(8)
        service = AsyncService(events.main, directory, "a", 0, on_failure=self.fail)
        service.startService()
        self.addCleanup(service.stopService)

        for attempt in range(2):  # new data restarts the item's work
            await client.put("checkpoints/shop", "0")
            async with client.watch(prefix="checkpoints/") as changes:
                await client.assignments("sources").add("shop", {"url": url, "attempt": attempt})
                async for change in changes:
                    if change.value == "1000":
                        break
            owner = await client.ring("sums").owner("user-7")
            response = await treq.get(f"{owner.value}/sum?key=user-7", persistent=False)
            self.assertEqual(await response.text(), "100\n")
