"""As much of a framework as ``reconcile`` needs."""

from contextlib import nullcontext

from uring.integrations.application.base import Application
from uring.integrations.application.reconciliation.entries import TimerEntries
from uring.integrations.application.registry import Registry


class SimApplication(Application):
    def __init__(self, client, backend, timers, expected):
        super().__init__(client, backend, Registry())
        entries = TimerEntries(self, timers.name, None, expected, timers, dict)
        self.registry.add_timer_set(timers.name, None)
        self.registry.add_expectation("timers", timers.name, lambda: entries)

    def reading_from_primary(self):
        return nullcontext(())

    def query_briefly(self, backend, query):
        return query()

    def _unused(self, *arguments):
        raise NotImplementedError

    check_tables = change = refuse_in_transaction = with_caller = _unused
    call_with_access = call = call_atomically = _unused
