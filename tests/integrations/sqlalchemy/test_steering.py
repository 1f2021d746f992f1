"""``cancel_many``, ``pause`` and ``trigger`` of a ``Database``."""

from tests.integrations.sqlalchemy.asyncio_support import AsyncTestCase, in_loop
from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase


class BlockingTests(OutboxTestCase):
    def test_cancel_many_includes_the_timers_in_the_outbox(self):
        self.commit(self.timers.set, "ü%/relayed", after=60)
        self.leave_behind(self.timers.set_many, {"ü%/waiting": {"after": 60}, "b": {"after": 60}})
        self.assertEqual(self.timers.cancel_many(prefix="ü%/"), 2)
        self.relay()
        self.assertEqual(self.stored(), {"b": None})


class AsyncioTests(AsyncTestCase):
    @in_loop
    async def test_set_can_be_paused_triggered_and_emptied(self):
        await self.timers.set(None, "a", after=3600)
        await self.timers.pause()
        self.assertTrue(await self.timers.is_paused())
        self.assertTrue(await self.timers.trigger("a"))
        self.assertEqual(await self.timers.cancel_many(), 1)
        await self.timers.resume()
        self.assertFalse(await self.timers.is_paused())
