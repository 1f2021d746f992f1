"""What a framework provides to the job application, and the operations that span all sets."""

import inspect
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any, ClassVar, cast

from uring.client import Health
from uring.client.signatures import accepts
from uring.integrations.application.registry import Registry
from uring.integrations.sql.backend import Backend
from uring.integrations.sql.divergence.detector import Detector, is_enabled, note_activity
from uring.integrations.sql.health import database_problems
from uring.integrations.sql.item_backend import ItemBackend, outbox_name
from uring.integrations.sql.outbox import Outbox
from uring.integrations.sql.outbox_table import Row
from uring.integrations.sql.pending_cancellations import OutboxReader
from uring.integrations.sql.table_access import Access


class Application[B: Backend](ABC):
    """A program's client, databases and declared jobs.

    ``using`` is the database that a set or job has chosen, or None if it has not chosen one.

    Besides their signatures and defaults, the frameworks differ in three ways.  Django converts
    UUIDs, decimals and times in untyped data to strings, which SQLAlchemy refuses.  On SIGTERM,
    only Django's worker also stops whatever was started through its client.  In tests, SQLAlchemy's
    ``run_job`` sees a change in the outbox immediately, and Django's only once it was applied.
    """

    defers_checks: ClassVar[bool] = False
    """Whether the framework checks jobs after all are declared, instead of in their decorators."""
    owns_client: ClassVar[bool] = False
    """Whether the worker also waits for, and stops, what the program starts through the client."""
    passes_session: ClassVar[bool] = False
    """Whether an atomic job receives a session as its last argument."""
    commit_advice: ClassVar[str]
    """Ends the message about a missing timer or item: how a test makes a change take effect."""
    async_advice: ClassVar[str] = ""
    """Ends the message that refuses an ``async def`` job: how to run async code instead."""

    def __init__(self, client: Any, backend: B, registry: Registry) -> None:
        self.client = client
        """The blocking or asyncio client.  Pass the results of its methods to :meth:`wait`."""
        self.backend = backend
        """The default database."""
        self.registry = registry
        self.context = backend.context
        self._outbox_readers: dict[Backend, OutboxReader] = {}

    def wait[T](self, result: T) -> T:
        """Wait for ``result`` if it is awaitable.  It is typed as the blocking client's result."""
        return self.backend.wait(cast("Awaitable[T]", result))

    # -- databases -------------------------------------------------------------------------------

    def databases(self, using: str | None = None) -> list[B]:
        """Return the databases whose outbox can hold changes for a set."""
        return [self.backend]

    def used_databases(self, using: str | None = None) -> list[B]:
        """Return the databases that have an outbox, and that the program is known to use."""
        return [self.backend]

    def database_of(self, using: str | None) -> B:
        """Return the database in which a job's transactions run."""
        return self.backend

    def outboxes(self, backend: Backend) -> list[Outbox]:
        of_items = [Outbox(ItemBackend(backend))] if self.registry.item_sets else []
        return [Outbox(backend), *of_items]

    def outbox_reader(self, backend: Backend) -> OutboxReader:
        if backend not in self._outbox_readers:
            self._outbox_readers[backend] = OutboxReader(backend)
        return self._outbox_readers[backend]

    @abstractmethod
    def check_tables(self) -> None:
        """Raise if a migration is missing, but only warn if a database is down.

        The database may still be starting, and the worker can wait for it.
        """

    @abstractmethod
    def query_briefly[T](self, backend: B, query: Callable[[], T]) -> T:
        """Call ``query`` outside the caller's transaction, and raise if it takes too long."""

    # -- changes ---------------------------------------------------------------------------------

    @abstractmethod
    def change(
        self, set_name: str, target: Any, rows: Sequence[Row], directly: Callable[[], Any]
    ) -> Any:
        """Write ``rows`` to an outbox, or else return the result of ``directly()``.

        :param target: Selects the transaction: a session, or the options of a Django set.
        :param directly: Makes the same changes in the cluster.
        """

    @abstractmethod
    def refuse_in_transaction(self, refusal: str) -> None:
        """Raise if the caller has a transaction open, other than a test case's own."""

    @abstractmethod
    def with_caller(self, backend: B, set_name: str) -> Outbox:
        """Return a set's outbox, along with any transaction that the caller has open there."""

    @abstractmethod
    def call_with_access[T](
        self, backend: B, set_name: str, outbox: Outbox, function: Callable[[Outbox, Access], T]
    ) -> T | None:
        """Call ``function`` where it sees only committed rows, unless the outbox is not in use."""

    def immediate_call(self) -> AbstractContextManager[object]:
        """Mark a call that uses the outbox at a time when its caller may hold connections."""
        return nullcontext()

    def time_defaults(self) -> dict[str, Any]:
        """Return the framework's defaults for the arguments of timers and schedules."""
        return {}

    def as_time(self, value: Any) -> Any:
        """Convert one of the framework's datetimes for the client."""
        return value

    def as_data(self, data: Any, data_type: type | None) -> Any:
        """Convert the data of a timer or item for the client."""
        return data

    def flush_for_test(self, outbox: Outbox, rows: Sequence[Row]) -> None:  # noqa: B027
        """Relay the earlier changes that ``rows`` would replace, if tests should see them."""

    # -- jobs ------------------------------------------------------------------------------------

    def check_database(self, using: str | None, *, atomic: bool) -> None:  # noqa: B027
        """Raise if the database is unknown, or if an ``atomic`` job cannot use it."""

    def check_function(self, function: object) -> None:
        if inspect.iscoroutinefunction(function) or inspect.isgeneratorfunction(function):
            rule = "a job must be an ordinary function, without `async def` or `yield`"
            raise TypeError(rule + self.async_advice)
        self.context.runtime.check_blocking(function)

    def as_job(self, call: Callable[..., object]) -> Callable[..., Any]:
        """Adapt the blocking function ``call`` into a job that the client can run."""
        return call

    def for_threads[T](self, function: Callable[[], T]) -> Callable[[], T]:
        """Wrap the blocking ``function`` so that any thread can call it."""
        return function

    @abstractmethod
    def call(self, function: Callable[..., Any], *arguments: object) -> Any:
        """Call the program's ``function`` in a job, without a transaction."""

    def call_outside_job(self, function: Callable[..., Any], *arguments: object) -> Any:
        """Like :meth:`call`, in a thread that the client does not prepare as it does a job's."""
        return self.call(function, *arguments)

    @abstractmethod
    def call_atomically(
        self, function: Callable[..., Any], run: Any, using: str | None, is_local: bool
    ) -> Any:
        """Call ``function`` in a transaction that records ``run``, unless an attempt has committed.

        ``is_local`` is True for a run that a test has created without a cluster.
        """

    # -- expected functions ----------------------------------------------------------------------

    def check_expected(self, function: Callable[..., Any]) -> None:
        arguments = ["session"] if self.passes_session else []
        if not accepts(function, arguments):
            expected = "one argument, the session" if arguments else "no arguments"
            raise TypeError(f"an expected function is called with {expected}")

    def iterate(self, function: Callable[..., Any]) -> Generator[Any]:
        """Call an ``expected`` function on the primary database, and yield its entries."""
        with self.reading_from_primary() as arguments:
            yield from self.entries_in(function(*arguments))

    @abstractmethod
    def reading_from_primary(self) -> AbstractContextManager[Sequence[object]]:
        """Prepare a call of an ``expected`` function, and yield its arguments."""

    def entries_in(self, result: Any) -> Iterable[Any]:
        if inspect.iscoroutine(result):
            result.close()
        if not isinstance(result, Iterable):
            raise TypeError(f"an expected function must yield its entries, but returned {result!r}")
        return result.items() if isinstance(result, Mapping) else result

    # -- all sets --------------------------------------------------------------------------------

    def prefixed(self, name: str) -> str:
        # Leave an empty or non-string name unchanged, so that the client rejects it whether or not
        # there is a prefix.
        return self.backend.prefix + name if name and isinstance(name, str) else name

    def start_relays(self) -> list[Outbox]:
        used = self.used_databases()
        started = []
        for backend in self.databases():
            for outbox in self.outboxes(backend):
                backend.wait(outbox.start_relay(is_used=backend in used))
                started.append(outbox)
        for backend, detector in self._detectors(self.databases()):
            backend.wait(detector.start(partial(self.sets_in, backend), is_used=backend in used))
        return started

    def open_detectors(self) -> list[Detector]:
        detectors = self.context.state.shared(Detector)
        return [detector for each in self.databases() if (detector := detectors.get(each))]

    def health(self) -> Health:
        problems = []
        for backend in self.used_databases():
            query = partial(self.query_briefly, backend)
            problems += database_problems(backend, self.outboxes(backend), query)
        if not any(each.kind == "database" for each in problems):
            for backend, detector in self._detectors(self.used_databases()):
                backend.wait(detector.refresh(partial(self.sets_in, backend)))
        found = self.client.health()
        return Health([*found.problems, *problems], found.notices)

    # -- divergence ------------------------------------------------------------------------------

    def note_activity(self, set_name: str, using: str | None) -> None:
        """Call this after a set has changed in the cluster without the outbox."""
        note_activity(self.database_of(using), [set_name])

    def noting[T](self, set_name: str, using: str | None, directly: Callable[[], T]) -> T:
        """Return the result of the direct change ``directly()``, and note it as activity."""
        result = self.wait(directly())
        self.note_activity(set_name, using)
        return result

    def _detectors(self, backends: Iterable[B]) -> list[tuple[B, Detector]]:
        return [(each, each.wait(Detector.of(each))) for each in backends if is_enabled(each)]

    def sets_in(self, backend: B) -> set[str]:
        """Return the outbox names of the declared sets that can use a database."""

        def among(sets: Mapping[str | None, set[str]]) -> list[str]:
            groups = [list(sets[it]) for it in list(sets) if backend in self.databases(it)]
            return [self.prefixed(name) for group in groups for name in group if name]

        registry = self.registry
        return {*among(registry.timer_sets), *map(outbox_name, among(registry.item_sets))}
