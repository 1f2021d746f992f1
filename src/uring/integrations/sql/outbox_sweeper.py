"""The sweeper, a background loop that relays leftover outbox rows to the cluster.

Rows are left over if the committing process could not relay them right after its commit, for
example because it crashed or the cluster was down.  Workers sweep continuously.  Other processes
sweep only until they have caught up.
"""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from functools import partial
from threading import Event

from uring.client.calls.keys import KeyCalls
from uring.client.errors import is_transient
from uring.client.jobs import time_travel
from uring.errors import DiskFull, Unavailable, UringError
from uring.integrations.sql.backend import Backend
from uring.integrations.sql.outbox_guards import Keys, KnownGuards, keys_of
from uring.integrations.sql.outbox_problems import OutboxProblems
from uring.integrations.sql.outbox_relay import Relay, by_set
from uring.integrations.sql.outbox_table import RESERVATION_SECONDS, OutboxTable
from uring.integrations.sql.row_locks import RowBusy
from uring.integrations.sql.table_access import Access
from uring.utils.runtime.base import Condition, Task

SWEEP_SECONDS = 1.0
UNUSED_SECONDS = 5.0
"""The polling interval for a database in which no writable outbox table has been found yet."""
SILENCE_SECONDS = 20.0
"""How long a sweep can wait for the database before it is reported as hanging, and replaced."""
HANGING_MAX = 20
"""How many replaced sweeps can still hang, since each occupies a thread and a connection."""


def is_cluster_outage(error: UringError) -> bool:
    """Return whether ``error`` means that the cluster is unavailable, so relaying should pause.

    DiskFull does not count.  A full cluster still accepts cancellations, so the relay should go on
    to the other timer sets.
    """
    return is_transient(error) and not isinstance(error, DiskFull)


class Sweeper:
    """Relays the leftover outbox rows of one database in the background.

    There is one sweeper per backend and client connection, and it stops when the client closes.
    Its coroutines run in the client's event loop, while ``_work`` runs in a thread or greenlet.
    """

    def __init__(self, backend: Backend) -> None:
        self.unreachable: str | None = None
        """The name of a timer set that could not be relayed because the cluster is down, or None.

        While this is not None, a commit does not wait for the cluster, and the sweeper relays its
        rows later.
        """
        self.known_guards = KnownGuards()
        """The cache of guard keys, shared by the relays that run right after a commit."""
        self._commit_times: deque[tuple[Collection[str], int]] = deque()
        self._awaited_by_test: deque[Collection[str]] = deque()
        self._backend = backend
        self._runtime = backend.context.runtime
        self._state = backend.context.state
        self._changed = Condition(self._runtime)
        self._table = OutboxTable(backend, SWEEP_SECONDS)
        self._problems = OutboxProblems(self._table)
        self._is_permanent = False
        self._is_wanted = False
        self._is_running = False
        self._is_stopped = False
        self._last_progress = 0.0
        self._hanging: list[Task[None]] = []
        self._state.resources[self] = None

    @classmethod
    async def of(cls, backend: Backend) -> Sweeper:
        sweepers = backend.context.state.shared(cls)
        return sweepers.get(backend) or sweepers.setdefault(backend, cls(backend))

    async def start(self, *, permanent: bool = False, is_used: bool = True) -> None:
        """Start relaying rows.  Unless ``permanent`` is True, stop once none are left.

        :param is_used: False if the program might not use this database for timers at all.
        """
        self._is_permanent |= permanent
        self._problems.is_used |= is_used
        self._is_wanted = True
        if not self._is_running:
            self._is_running = True
            self._runtime.spawn(self._serve())

    def note_commit(self, digests: Collection[str], time: int) -> None:
        """Queue the commit time of these rows, so that the next sweep writes it to the table."""
        self._commit_times.append((digests, time))

    def hold_test_clock(self, digests: Collection[str]) -> None:
        """Make a test's ``advance()`` wait until these rows have left the outbox."""
        self._awaited_by_test.append(digests)
        time_travel.outboxes.add(self)

    def is_relaying_to(self, node: time_travel.TestNode) -> bool:
        is_relaying = bool(self._awaited_by_test) and self._is_running and not self._is_stopped
        return is_relaying and node.serves(self._backend.context)

    async def stop(self) -> None:
        self._is_stopped = True
        self._problems.close()
        self._changed.notify()
        if self._state.shared(Sweeper).get(self._backend) is self:
            del self._state.shared(Sweeper)[self._backend]
        seconds = self._backend.context.timeout if self._problems.is_used else SWEEP_SECONDS
        try:
            await self._changed.until(lambda: not self._is_running, seconds)
        finally:
            self._state.resources.pop(self, None)  # closing the client must not wait again

    _dispose = stop

    async def _serve(self) -> None:
        try:
            while self._is_wanted and not self._is_stopped:
                self._is_wanted = False
                await self._work_unless_it_hangs()
        finally:
            self._is_running = False
            self._problems.resolve()
            self._changed.notify()

    async def _work_unless_it_hangs(self) -> None:
        """Run ``_work``, but abandon it if it blocks on the database, so that it is started again.

        After a failover, a query on an old connection may hang long after the database is back.
        """
        self._last_progress = self._runtime.seconds()
        is_abandoned = Event()
        work = self._runtime.start(self._backend.in_background(partial(self._work, is_abandoned)))
        try:
            while not await work.wait(SILENCE_SECONDS / 4):
                if self._runtime.seconds() <= self._last_progress + SILENCE_SECONDS:
                    continue
                reason = f"the database has not answered for {SILENCE_SECONDS:g} s"
                self._problems.sweep_failed(reason, is_certain=True)
                self._hanging = [each for each in self._hanging if not each.is_done]
                if len(self._hanging) < HANGING_MAX or self._is_stopped:
                    self._hanging.append(work)
                    self._is_wanted = True
                    return
        finally:
            # Cancelling interrupts an asyncio driver.  A thread exits only after its query returns.
            is_abandoned.set()
            work.cancel()
        work.result()

    def _work(self, is_abandoned: Event) -> None:
        backend = self._backend
        began = self._runtime.seconds()
        try:
            while not self._is_stopped and not is_abandoned.is_set():
                self._last_progress = self._runtime.seconds()
                try:
                    if self._sweep():
                        continue
                    is_needed = self._is_permanent or self._awaited_by_test
                    if not is_needed and self._has_caught_up(began):
                        return
                except Exception as error:
                    self._problems.sweep_failed(error)
                    backend.release_connection(close=True)
                is_used = self._problems.is_used
                backend.release_connection(close=not is_used)
                longest = SWEEP_SECONDS if is_used else UNUSED_SECONDS
                pause = self._runtime.uniform(longest / 2, longest)
                backend.wait(self._changed.until(lambda: self._is_stopped, pause))
        finally:
            backend.release_connection(close=True)

    def _sweep(self) -> bool:
        """Relay one batch of leftover rows, and return whether any row was deleted."""
        self._store_commit_times()
        while self._awaited_by_test and not self._table.read(self._awaited_by_test[0]):
            self._awaited_by_test.popleft()
        if self.unreachable is not None:
            self._probe(keys_of(self.unreachable))
        if not self._can_write():
            return False
        relay = Relay(self._table, self._ask, RESERVATION_SECONDS)
        try:
            for timers, reservations in by_set(self._table.reserve_leftovers()).items():
                try:
                    relay.relay(timers, reservations)
                except UringError as error:
                    if is_cluster_outage(error):
                        raise
                    # The error may affect only this timer set, so continue with the others.
                    self._problems.set_refused(timers, error)
        except RowBusy:
            # Retry in the next sweep.  If the database stays locked, check_backlog() reports the
            # delay.
            pass
        for row in relay.undecodable:
            self._problems.row_undecodable(row)
        if not relay.deleted:
            self._problems.check_backlog()
        self._problems.sweep_succeeded()
        return relay.deleted > 0

    def _store_commit_times(self) -> None:
        while self._commit_times and not self._is_stopped:
            # If this write fails, the commit time is filled in later, when the rows are reserved.
            with suppress(RowBusy):
                self._table.set_commit_time(*self._commit_times.popleft())
            self._last_progress = self._runtime.seconds()

    def _can_write(self) -> bool:
        access = self._table.access()
        if access is Access.WRITABLE:
            self._problems.is_used = True
        # The table has not been created by a migration yet, so no rows can be waiting.
        elif access is Access.MISSING:
            self._problems.resolve()
        elif self._problems.is_used:
            self._problems.sweep_failed(access.value)
        if access is Access.READ_ONLY and self._problems.is_used:
            self._table.discard_read_only_connection()
        return access is Access.WRITABLE

    def _probe(self, keys: Keys) -> None:
        try:
            self._ask(lambda calls: calls.get(keys.outbox, detail=True))
        except UringError as error:
            if is_transient(error):
                raise
        self.unreachable = None

    def _has_caught_up(self, began: float) -> bool:
        """Return whether all rows created before the time ``began`` have left the outbox."""
        # Read the clock before the query.  Otherwise, a slow response would make old rows look as
        # if they were created after ``began``.
        elapsed = self._runtime.seconds() - began
        backlog = self._table.backlog()
        return not backlog.size or backlog.age < elapsed - SWEEP_SECONDS

    def _ask[T](self, request: Callable[[KeyCalls], Awaitable[T]]) -> T:
        return self._backend.wait(self._unless_stopped(partial(request, self._state.calls)))

    async def _unless_stopped[T](self, request: Callable[[], Awaitable[T]]) -> T:
        if not self._is_stopped:
            # Suspend the watchdog that detects a hanging database.  This request goes to the
            # cluster, and has its own timeout.
            self._last_progress = math.inf
            task = self._runtime.start(request(), self._changed.notify)
            try:
                await self._changed.until(lambda: task.is_done or self._is_stopped)
            finally:
                task.cancel()
                self._last_progress = self._runtime.seconds()
            if task.is_done:
                return task.result()
        raise Unavailable("the relay has stopped")
