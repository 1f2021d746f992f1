"""``cancel_many``, ``pause`` and ``trigger`` of a ``Database``."""

from contextlib import nullcontext

from tests.integrations.sqlalchemy.asyncio_support import AsyncTestCase, in_loop
from tests.integrations.sqlalchemy.outbox_support import OutboxTestCase, full_cluster
from tests.selection import slow


class BlockingTests(OutboxTestCase):
    @slow
    def test_cancel_many_includes_the_timers_in_the_outbox(self):
        self.commit(self.timers.set, "ü%/relayed", after=60)
        self.leave_behind(self.timers.set_many, {"ü%/waiting": {"after": 60}, "b": {"after": 60}})
        self.assertEqual(self.timers.cancel_many(prefix="ü%/"), 2)
        self.relay()
        self.assertEqual(self.stored(), {"b": None})

    @slow
    def test_cancel_many_works_on_a_full_cluster(self):
        self.plain.set_many({name: {"after": 60} for name in ("a/stored", "a/both", "a/gone")})
        with full_cluster():
            self.commit(self.timers.cancel, "a/gone")
            waiting = {name: {"after": 60} for name in ("a/both", "a/waiting", "b")}
            self.commit(self.timers.set_many, waiting)
            self.assertEqual(self.timers.cancel_many(prefix="a/"), 3)
            self.assertEqual(self.stored(), {})
        self.relay()
        self.assertEqual(self.stored(), {"b": None})

    @slow
    def test_cancel_many_on_a_full_cluster_selects_by_the_latest_key(self):
        def with_key(key, *names):
            return {name: {"after": 60, "concurrency_key": key} for name in names}

        self.plain.set_many(with_key("x", "leaves", "stays") | with_key("y", "joins", "kept"))
        self.leave_behind(self.timers.set_many, with_key("y", "leaves") | with_key("x", "joins"))
        ignored = with_key("y", "stays") | with_key("x", "kept")
        self.leave_behind(self.timers.set_many, ignored, replace=False)
        with full_cluster():
            self.timers.cancel_many(concurrency_key="x")
        self.relay()
        self.assertEqual(self.stored(), {"kept": None, "leaves": None})

    @slow
    def test_state_selects_among_the_timers_in_the_outbox(self):
        for is_full in (False, True):
            waiting = {"due": {"after": 0}, "future": {"after": 60}, "recurring": {"every": 60}}
            self.leave_behind(self.timers.set_many, waiting)
            with full_cluster() if is_full else nullcontext():
                self.assertEqual(self.timers.cancel_many(state="due"), 1)
            self.relay()
            self.assertEqual(self.stored(), {"future": None, "recurring": None})
        self.assertEqual(self.timers.list(state="due"), [])

    def test_cancel_many_needs_a_filter(self):
        self.plain.set("a", after=3600)
        self.assertRaises(ValueError, self.timers.cancel_many, concurrency_key=None)
        self.assertEqual(self.timers.cancel_many(""), 1)

    @slow
    def test_trigger_follows_a_set_in_the_outbox(self):
        self.plain.set("replaced", after=3600)
        names = "new", "replaced"
        self.leave_behind(self.timers.set_many, {name: {"after": 3600} for name in names})
        self.assertEqual([self.timers.trigger(name) for name in names], [True, True])
        self.relay()
        seen = []
        self.plain.start(lambda run: seen.append(run.timer))
        self.node.advance(1)
        self.assertCountEqual(seen, names)


class AsyncioTests(AsyncTestCase):
    @in_loop
    async def test_set_can_be_paused_triggered_and_emptied(self):
        await self.timers.set(None, "a", after=3600)
        await self.timers.pause()
        self.assertTrue(await self.timers.is_paused())
        self.assertTrue(await self.timers.trigger("a"))
        self.assertEqual(await self.timers.cancel_many(""), 1)
        await self.timers.resume()
        self.assertFalse(await self.timers.is_paused())
