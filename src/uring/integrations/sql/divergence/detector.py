"""The detector, a background loop that advances and checks the pairs of one database.

Workers check continuously.  Other processes run it only after activity or a health check, and
while there is an alarm.
"""

import atexit
import contextvars
import math
import os
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from functools import partial

from uring.client.calls.keys import KeyCalls
from uring.client.configuration import TESTING_VARIABLE
from uring.client.problems import Problem
from uring.client.workers.error_text import describe_error
from uring.core.recipes.jobs.celery_names import DELAYED_TASKS
from uring.errors import Forbidden, UringError
from uring.integrations.sql.backend import Backend
from uring.integrations.sql.divergence.alarms import Alarms
from uring.integrations.sql.divergence.pairs import Pairs
from uring.integrations.sql.divergence.rows import CounterRow, Unusable
from uring.integrations.sql.item_backend import ItemBackend
from uring.integrations.sql.table_access import Access
from uring.utils.backoff import backoff_delay
from uring.utils.runtime.base import Condition, Task

CHECK_SECONDS = 10.0
ALARM_SECONDS = 2.0
"""The interval of checks during an alarm, so that it ends soon after a repair."""
PAUSE_SECONDS = 0.9
"""The longest pause between the steps for continuous activity."""
GRACE_SECONDS = 60.0
"""How long checks can fail before that is reported."""
HEALTH_SECONDS = 0.5
"""How long a health check waits for the result of the check that it has started."""
STOP_SECONDS = 2.0
"""How long closing the client, or exiting, waits for the steps of the last activity."""
type Sets = Callable[[], Collection[str]]


def is_enabled(backend: Backend) -> bool:
    # Each test has an empty node, but may have the database of the previous one.
    return not os.environ.get(TESTING_VARIABLE) and backend.detects_divergence


def note_activity(backend: Backend, names: Iterable[str]) -> None:
    """Have the pairs of these sets advanced soon.  Call this after the change."""
    if isinstance(backend, ItemBackend):
        backend = backend.inner
    detector = backend.context.state.shared(Detector).get(backend)
    if detector is None and not is_enabled(backend):
        return
    if new := {name for name in names if detector is None or not detector.has_noted(name)}:
        backend.wait(_note(backend, new))


async def _note(backend: Backend, names: Collection[str]) -> None:
    await (await Detector.of(backend)).note(names)


class Detector:
    """There is one detector per backend and client connection.

    Its coroutines run in the client's event loop, while ``_work`` runs in a thread or greenlet.
    """

    def __init__(self, backend: Backend) -> None:
        self.active: set[str] = set()
        """The sets with activity for which no step has begun."""
        context = backend.context
        self._backend = backend
        self._runtime = context.runtime
        self._state = context.state
        self._loop = self._runtime.current_loop()
        transport = self._state.transport
        # Without retries, a request has no idempotency key, which would make a read a write.
        limits = transport.limits._replace(retry=False, wait_for_ready=False, affects_health=False)
        self._pairs = Pairs(backend, KeyCalls(transport, limits))
        self._alarms = Alarms(self._pairs)
        subject = f"the comparison of {backend.title} with the cluster"
        self._failing = Problem(context, subject, GRACE_SECONDS, fails_health=False)
        self._changed = Condition(self._runtime)
        self._declared: Sets = tuple
        self._known: set[str] = set()
        """The sets that have had activity here, or for which this worker has seen to a pair."""
        self._serving: Task[None] | None = None
        self._checked_at = -math.inf
        self._steps_with_caller = not backend.allows_background_writes
        """Whether steps are taken only while the caller of ``note`` waits, and at the end."""
        self._stepped_at = -math.inf
        self._failures = 0
        self._is_check_wanted = False
        self._is_used = False
        self._is_permanent = False
        self._is_stopping = False
        self._is_closed = False
        self._state.resources[self] = None
        if self._runtime.has_blocking_work:
            atexit.register(self._stop_at_exit)

    @classmethod
    async def of(cls, backend: Backend) -> Detector:
        detectors = backend.context.state.shared(cls)
        return detectors.get(backend) or detectors.setdefault(backend, cls(backend))

    def has_noted(self, name: str) -> bool:
        return name in self.active and not self._steps_with_caller

    async def note(self, names: Collection[str]) -> None:
        self.active.update(names)
        self._is_used = True
        if not self._steps_with_caller:
            self._wake()
        elif self._runtime.seconds() >= self._stepped_at + PAUSE_SECONDS:
            self._stepped_at = math.inf
            try:
                await self._in_background(self._work_once)
            finally:
                self._stepped_at = self._runtime.seconds()

    async def start(self, declared: Sets, *, is_used: bool = True) -> None:
        """Check the ``declared`` sets until :meth:`stop` is called, or the client is closed.

        :param is_used: False if the program might not use this database for jobs at all.
        """
        self._declared = declared
        self._is_used |= is_used
        self._is_permanent = True
        self._steps_with_caller = False  # a worker writes at any time anyway
        self._is_check_wanted = True
        self._wake()

    async def refresh(self, declared: Sets) -> None:
        """Check the ``declared`` sets unless that was done recently, and wait briefly for it."""
        self._declared = declared
        self._is_used = True
        if self._seconds_to_check() <= 0 and not self._is_check_wanted:
            self._is_check_wanted = True
            self._wake()
            await self._changed.until(
                lambda: self._failures or not self._is_check_wanted, HEALTH_SECONDS
            )

    async def clear(self, declared: Collection[str], *, is_used: bool = True) -> None:
        """End the alarms of these sets, in all processes.  Raises the errors of both stores."""
        self._is_used |= is_used

        def clear() -> None:
            pairs = Pairs(self._backend, self._state.calls)
            with self._backend.leaving_no_connection():
                names = self._watched(declared, pairs.rows.read())
                pairs.settle(names)
            Alarms(pairs).delete(names)
            self._alarms.forget(names)
            self._alarms.report()

        await self._in_background(clear)

    async def stop(self) -> None:
        """Take the steps for the last activity, unless that takes long, and stop."""
        self._is_stopping = True
        self._changed.notify()
        if self._has_work:
            self._wake()
        atexit.unregister(self._stop_at_exit)
        if self._state.shared(Detector).get(self._backend) is self:
            del self._state.shared(Detector)[self._backend]
        try:
            if self._serving is not None:
                await self._serving.wait(PAUSE_SECONDS / 4 if self._failures else STOP_SECONDS)
        finally:
            self._is_closed = True
            self._state.resources.pop(self, None)  # closing the client must not wait again
            if self._serving is not None:
                self._serving.cancel()
            self._failing.withdraw()
            self._alarms.close()
        if self._serving is not None:
            # The event loop may end next, which would interrupt the cancelled statement's cleanup.
            await self._serving.wait(PAUSE_SECONDS / 4)

    _dispose = stop

    def _stop_at_exit(self) -> None:
        if not self._runtime.has_ended(self._loop):  # it has in a forked child
            with suppress(Exception):
                self._backend.wait(self.stop())

    def _wake(self) -> None:
        self._changed.notify()
        if self._serving is None or self._serving.is_done:
            self._serving = self._runtime.start(self._serve())

    @property
    def _has_work(self) -> bool:
        if self._is_stopping:
            return bool(self.active) and not self._failures and not self._is_closed
        return bool(self.active) or self._is_check_due

    @property
    def _is_check_due(self) -> bool:
        return self._is_check_wanted or (self._repeats_checks and self._seconds_to_check() <= 0)

    @property
    def _repeats_checks(self) -> bool:
        return not self._is_stopping and (self._is_permanent or bool(self._alarms.losses))

    def _seconds_to_check(self) -> float:
        interval = ALARM_SECONDS if self._alarms.losses else CHECK_SECONDS
        return self._checked_at + interval - self._runtime.seconds()

    async def _serve(self) -> None:
        while self._has_work or self._repeats_checks:
            if self._has_work:
                await self._in_background(self._work)
            else:
                await self._changed.wait(self._seconds_to_check())

    async def _in_background(self, function: Callable[[], None]) -> None:
        # Leave the caller's context variables behind, because they may select a tenant.
        await self._backend.in_background(partial(contextvars.Context().run, function))

    def _work(self) -> None:
        backend = self._backend
        with backend.leaving_no_connection():
            try:
                while self._has_work:
                    self._try_round()
                    backend.release_connection(close=bool(self._failures))
                    backend.wait(self._pause())
            except self._runtime.Cancelled:
                self._finish_with_loop()
                raise

    def _work_once(self) -> None:
        with self._backend.leaving_no_connection():
            self._try_round()

    def _finish_with_loop(self) -> None:
        """Take the last steps of a script whose ``asyncio.run`` ends with the client still open."""
        self._is_stopping = True
        if self._has_work and self._serving is not None:
            limit = self._runtime.call_later(STOP_SECONDS, self._serving.cancel)
            try:
                self._try_round()
            finally:
                limit.cancel()

    async def _pause(self) -> None:
        self._changed.notify()
        longest = backoff_delay(self._failures, PAUSE_SECONDS, CHECK_SECONDS / 2)
        seconds = self._runtime.uniform(longest * 0.9, longest)
        await self._changed.until(lambda: self._is_stopping, seconds)

    def _try_round(self) -> None:
        active = self._backend.wait(self._take_active())
        is_check = self._is_check_due and not self._is_stopping
        began = self._runtime.seconds()
        try:
            active = self._round(active, is_check)
            self._failures = 0
            if self._pairs.forbidden:
                self._report_failure(
                    Forbidden(f"the token may not read {min(self._pairs.forbidden.values())}")
                )
            else:
                self._failing.resolve()
        except Exception as error:
            is_missing = isinstance(error, Unusable) and error.access is Access.MISSING
            if self._is_used and not is_missing:
                self._failures += 1
                self._report_failure(error)
                return
            active = set()
        finally:
            self.active.update(active)
            if not self._is_closed:
                self._alarms.report()
        if is_check:
            self._checked_at = began
            self._is_check_wanted = False

    async def _take_active(self) -> set[str]:
        active = self.active
        self.active = set()
        return active

    def _report_failure(self, error: Exception) -> None:
        if not self._is_closed:
            is_plain = isinstance(error, Unusable)
            reason = str(error if is_plain else describe_error(error)).partition("\n")[0]
            self._failing.report(
                f"cannot run: {reason}",
                kind="cluster" if isinstance(error, UringError) else "database",
            )

    def _round(self, active: set[str], is_check: bool) -> set[str]:
        """Increment the ``active`` sets' counters, in the database and then in the cluster.

        If ``is_check`` is true, also compare the two counters of every other watched set.  Returns
        the names of the sets whose increment must be retried.
        """
        pairs = self._pairs
        declared = set(self._declared()) if is_check else set()
        rows = pairs.rows.read(None if is_check else active)
        # A worker creates its counters immediately, so that every later backup has them.
        unseen = declared - self._known if self._is_permanent and self._is_used else set()
        # Timers and items older than the counters count as activity, because they can be lost too.
        active |= pairs.in_use({it for it in unseen if it not in rows or not rows[it].number})
        if missing := (active | unseen) - rows.keys():
            pairs.rows.create(missing)
            rows |= pairs.rows.read(missing)
        self._known |= active | unseen
        names = self._watched(declared | self._known, rows) if is_check else active
        if is_check:
            self._alarms.forget(declared - names)
        if not names:
            return set()
        found = pairs.observe({name: rows[name] for name in names if name in rows})
        # Diverged counters are not incremented, but a repair in another process must know that
        # their sets are in use.
        pairs.rows.adopt({it.name: it.row for it in found if it.loss and it.name in active})
        if is_check or any(it.loss and it.name not in self._alarms.losses for it in found):
            self._alarms.update(names, found)
        seen = {each.name for each in found} | pairs.forbidden.keys()
        return pairs.advance(found, active) | (active - seen)

    def _watched(self, declared: Collection[str], rows: Mapping[str, CounterRow]) -> set[str]:
        """Return the sets whose pairs in this database are checked and repaired.

        A database that this process does not use may be a copy, whose rows share their keys with
        the original's.  Only the rows that were written through its own alias count there.
        """
        names = {*declared, *self._delayed_sets(rows)}
        own = {name for name, row in rows.items() if row.label.alias == self._backend.alias}
        return names if self._is_used else names & own

    def _delayed_sets(self, rows: Mapping[str, CounterRow]) -> list[str]:
        """Return the sets of Celery's delayed tasks, which are declared only when they are used."""
        backend = self._backend
        own = (name for name, row in rows.items() if row.label.prefix == backend.prefix)
        return [it for it in own if it.endswith(DELAYED_TASKS) and backend.relayed_sets is None]
