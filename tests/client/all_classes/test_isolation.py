"""A context variable that one job, item or partition sets is not seen by another."""

from contextvars import ContextVar
from queue import SimpleQueue

from tests.client.all_classes.base import for_all_classes
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client.wrappers import core_of

tenant = ContextVar("tenant", default=None)


@for_all_classes()
class IsolationTests:
    def seen_by(self, start, count):
        """Start workers with ``start(work)``, and return the tenants that the calls inherit."""
        seen = SimpleQueue()
        client = getattr(self.client, "_wrapped", self.client)
        runtime = core_of(client)._context.runtime

        def enter():
            seen.put(tenant.get())
            tenant.set("acme")

        def blocking(held):
            enter()
            client.put("key", "value")

        async def awaiting(held):
            enter()
            await client.put("key", "value")

        if runtime.has_blocking_work:
            # A thread that calls the blocking client also runs the callbacks that are ready.
            # Make that happen to the callback that starts the work.
            start_thread = runtime.start_thread

            def start_in_caller(*arguments):
                token = tenant.set("caller")
                try:
                    start_thread(*arguments)
                finally:
                    tenant.reset(token)

            self.patch(runtime, "start_thread", start_in_caller)
        start(blocking if runtime.has_blocking_work else awaiting)
        return {seen.get(timeout=WAIT_SECONDS) for _ in range(count)}

    @slow
    def test_timers_inherit_nothing(self):
        timers = self.client.timers("mails")
        timers.set_many({str(number): {"after": 0} for number in range(40)})
        self.assertEqual(self.seen_by(timers.start, 40), {None})

    @slow
    def test_items_inherit_nothing(self):
        bots = self.client.assignments("bots", 1, grace=0)
        for name in "abc":
            bots.add(name)
        self.assertEqual(self.seen_by(bots.start, 3), {None})

    def test_partitions_inherit_nothing(self):
        shards = self.client.partitions("shards", 3, grace=0)
        self.assertEqual(self.seen_by(shards.start, 3), {None})
