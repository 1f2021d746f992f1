"""The client, without the choice of a runtime: calls, watches, locks, elections and partitions."""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable
from typing import TYPE_CHECKING, Any, BinaryIO, Literal, Protocol, Self
from weakref import WeakKeyDictionary

from uring.client.arguments import check_number, check_text
from uring.client.configuration import TIMEOUT_SECONDS, Configuration
from uring.client.elections import Election
from uring.client.keyspace import Value
from uring.client.locks import TTL_SECONDS, Lock
from uring.client.recipes import process_name
from uring.client.rest import RestClient
from uring.client.runtime.base import Condition, Runtime
from uring.client.shared_transport import SharedTransport
from uring.client.watch import Watch

if TYPE_CHECKING:
    from datetime import timedelta
    from zoneinfo import ZoneInfo

    from uring.client.groups import Group
    from uring.client.partitions.owners import OwnerMap
    from uring.client.partitions.shared import Partitions
    from uring.client.schedules.schedule import Schedule
    from uring.client.schedules.scheduler import Scheduler
    from uring.client.settings import Settings
    from uring.client.websocket import WebSocketSession
    from uring.client.witness import Witness


class Etcd(Protocol):
    """Serves the API of a node to one client whose data is in etcd."""

    def socket_path(self) -> str:
        """Return the path of the Unix socket at which it serves."""

    async def until_started(self) -> None:
        """Return when the API answers, or has failed to start."""

    def make_witness(self, runtime: Runtime) -> Witness:
        """Return a witness that talks to etcd."""

    def start_keepers(self) -> None:
        """Take part in assigning partitions, as no node does it."""

    async def stop(self) -> None: ...


class Worker(Protocol):
    """Runs the user's work, which :meth:`BaseClient.close` stops first, and waits for."""

    def stop(self) -> None: ...
    async def _until_stopped(self) -> None: ...


class Resource(Protocol):
    """Uses the connection in the background, until :meth:`BaseClient.close` ends that."""

    async def _abandon(self) -> None: ...


class LoopState:
    """Everything that a client has in one event loop, or in one process if it blocks."""

    def __init__(self, transport: SharedTransport, runtime: Runtime) -> None:
        self.transport = transport
        self.witness: Witness | None = None
        self.owners: dict[str, OwnerMap] = {}
        self.schedulers: dict[float, Scheduler] = {}
        """By the TTL of their lease."""
        self.workers: WeakKeyDictionary[Worker, None] = WeakKeyDictionary()
        self.resources: WeakKeyDictionary[Resource, None] = WeakKeyDictionary()
        self._closes_connections = runtime.at_end(transport.close)


class BaseClient(RestClient):
    """A client of a cluster, which uses any node that can serve.

    Calls are repeated, at other nodes too, until ``timeout`` is over.  Then they raise UringError:
    Unavailable if the call had no effect, OutcomeUnknown if a write may have taken effect.
    """

    timeout: float = TIMEOUT_SECONDS
    """The seconds that a call may take."""

    def __init__(self, runtime: Runtime, configuration: Configuration, etcd: Etcd | None) -> None:
        self._runtime, self._configuration, self._etcd = runtime, configuration, etcd
        self._limits = configuration.limits
        self.timeout, self._token = configuration.timeout, configuration.token
        self._uses_witness = True
        self._states: dict[Hashable, LoopState] = {}

    @property
    def _state(self) -> LoopState:
        loop = self._runtime.current_loop()
        return self._states.get(loop) or self._new_state(loop)

    def _new_state(self, loop: Hashable) -> LoopState:
        runtime, given = self._runtime, self._configuration
        self._forget_ended_loops()
        network = runtime.network(given.ca, self._etcd.socket_path if self._etcd else None)
        transport = SharedTransport(given.endpoints, given.limits, given.token, runtime, network)
        if self._etcd is not None:
            transport.until_started = self._etcd.until_started
        return self._states.setdefault(loop, LoopState(transport, runtime))

    def _forget_ended_loops(self) -> None:
        for loop in list(self._states):
            if self._runtime.has_ended(loop):
                self._states.pop(loop, None)

    @property
    def _transport(self) -> SharedTransport:  # type: ignore[override]
        return self._state.transport

    def _lease_calls(self, ttl: float) -> RestClient:
        """Return calls that can be repeated before a lease of this TTL ends."""
        transport = self._transport
        return RestClient(transport, transport.lease_limits(ttl))

    @property
    def address(self) -> str:
        """The node that is asked next, as host:port."""
        return self._transport.endpoint

    @property
    def witness(self) -> Witness | None:
        """Starts with the first lease that uses it; None if time is only simulated.

        Set it to None to do without a witness.
        """
        if not self._uses_witness:
            return None
        state, given = self._state, self._configuration
        if state.witness is None and self._etcd is not None:
            state.witness = self._etcd.make_witness(self._runtime)
        elif state.witness is None and self._runtime.has_processes:
            from uring.client.witness import Witness

            state.witness = Witness(self._runtime, state.transport.in_order, given.ca, given.token)
        return state.witness

    @witness.setter
    def witness(self, witness: None) -> None:
        self._uses_witness = witness is not None

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: Any, *raised: object) -> None:
        if kind is not GeneratorExit:  # after which nothing can be awaited
            await self.close()

    async def close(self) -> None:
        """Stop partitions, schedules and elections, and end all watches and connections.

        This waits until other workers can get the partitions, but at most for the time-out.
        The holders of locks get LockLost.  Others get these locks when the holders have released
        them, or when the leases have ended.
        """
        runtime, state = self._runtime, self._state
        workers = list(state.workers)
        for worker in workers:
            worker.stop()
        stopped = runtime.start(_until_stopped(workers))
        try:
            await stopped.wait(self.timeout)
        except runtime.Cancelled:  # for example by a worker whose work has called this
            if runtime.is_cancelling():
                raise
        finally:
            stopped.cancel()
            await runtime.start(self._close(state)).finish()

    async def _close(self, state: LoopState) -> None:
        for ending in [self._runtime.start(each._abandon()) for each in list(state.resources)]:
            await ending.join()
        await state.transport.close()
        if state.witness is not None:
            await state.witness.close()
        self._states.pop(self._runtime.current_loop(), None)  # the client can be used again
        self._forget_ended_loops()
        if self._etcd is not None and not any(map(bool, list(self._states))):
            await self._etcd.stop()

    async def backup(self, file: BinaryIO, progress: Callable[[int], None] | None = None) -> None:
        """Write a backup of the cluster's state to ``file``; ``progress`` gets sizes in bytes.

        After Unavailable, the file is incomplete, and cannot be restored.
        """

        def write(chunk: bytes) -> None:
            file.write(chunk)
            if progress is not None:
                progress(len(chunk))

        await self._transport.fetch("/backup", write)

    def watch(
        self,
        channel: str = "kv",
        *,
        prefix: str = "",
        start: int | None = None,
        snapshot: bool = False,
    ) -> Watch:
        """Watch the changes of ``channel`` ("kv", "mring", "uring"), of keys with ``prefix``.

        The first change is that of revision ``start`` (to resume: ``next`` of another watch), or
        the next one if None.  With ``snapshot``, the present keys come first.  The watch continues
        at the next endpoint when a connection is lost.
        """
        channel, prefix = check_text("channel", channel), check_text("prefix", prefix)
        start = None if start is None else check_number("start", start)
        return Watch(Condition(self._runtime), channel, self, prefix, start, snapshot)

    def move_on(self) -> None:
        """Ask the next endpoint from now on."""
        self._transport.move_on()

    def lock(
        self,
        name: str,
        ttl: float = TTL_SECONDS,
        *,
        wait: float | None = None,
        value: Value | None = None,
        witness: bool = False,
        limit: int | None = None,
        shared: bool = False,
    ) -> Lock:
        """Return a turn at the lock ``name``: ``async with client.lock("jobs") as lock``.

        If the holder dies, the lock is free after ``ttl`` seconds.  ``wait`` is the longest
        time to wait for it; None means no limit.  ``value`` is stored in the key, by default the
        host and the process.  With ``witness``, a small second process releases the lock at once
        when this one has died, and renews it while this one cannot.  Raises ValueError or TypeError
        for an invalid argument.

        With ``limit``, up to so many can hold the lock.  With ``shared``, any number of readers
        can, but none beside a holder without it.  Turns always go in the order of arrival.
        """
        most = math.inf if shared else 1
        if limit is not None:
            most = check_number("limit", limit, 1)
        value = process_name() if value is None else value
        return Lock(self, name, ttl, wait, value, witness, most)

    def election(
        self, name: str, ttl: float = TTL_SECONDS, *, witness: bool | None = None
    ) -> Election:
        """Return the election ``name``.  The options are those of :meth:`lock`.

        By default, :meth:`Election.run` uses the witness, and :meth:`Election.campaign` does not.
        """
        return Election(self, name, ttl, witness)

    def schedule(
        self,
        name: str,
        cron: str | None = None,
        *,
        every: float | timedelta | None = None,
        zone: str | ZoneInfo = "UTC",
        missed: Literal["all", "last", "none"] = "last",
        retries: int = 0,
        ttl: float = TTL_SECONDS,
    ) -> Schedule:
        """Return the schedule ``name``, whose job runs in one of the processes that run it.

        It is due at the times of the expression ``cron`` in the time ``zone``, or ``every`` so many
        seconds.  ``missed`` says which of the times at which nobody could run are run later.  A job
        that raises is repeated up to ``retries`` times.  If a machine fails, its runs are repeated
        after ``ttl`` seconds.  Raises ValueError or TypeError for an invalid argument.
        """
        from uring.client.schedules.schedule import Schedule

        return Schedule(self, name, cron, every, zone, missed, retries, ttl)

    async def run_schedules(self) -> None:
        """Do as :meth:`Schedule.run` does, for all schedules that :meth:`Schedule.start` began."""
        from uring.client.schedules.schedule import Schedule, until_stopped

        schedules = [each for each in self._state.workers if isinstance(each, Schedule)]

        def stop() -> None:
            for each in schedules:
                each.stop()

        with self._runtime.stopped_by_sigterm(stop):
            await until_stopped(self._runtime, schedules)

    def settings(self, prefix: str, *, decode: Callable[[Any], Any] | None = None) -> Settings:
        """Return the keys with ``prefix`` as a mapping: ``async with client.settings("config/")``.

        ``decode``, such as ``json.loads``, converts each value.  If it raises, the setting keeps
        its previous value.
        """
        from uring.client.settings import Settings

        return Settings(self, prefix, decode)

    def group(self, name: str, ttl: float = TTL_SECONDS, *, witness: bool = True) -> Group:
        """Return the group ``name``, for service discovery.  The options are those of a lock."""
        from uring.client.groups import Group

        return Group(self, name, ttl, witness)

    def partitions(
        self,
        partitions: str,
        /,
        count: int | None = None,
        *,
        name: str | None = None,
        grace: float = 30.0,
        ttl: float = TTL_SECONDS,
        weight: int = 1,
        zone: str = "",
        value: str = "",
        keep_on: bool = False,
        silent_for: float | None = None,
        on_stuck: Literal["kill"] | None = None,
    ) -> Partitions:
        """Return the partitions of work with the name ``partitions``, which workers share.

        The first worker determines their ``count``.  After a planned stop, the partitions of a
        worker with a ``name`` wait ``grace`` seconds for its return.  If its machine fails, others
        get them after ``ttl`` seconds.  The share of a worker is in proportion to its ``weight``.
        :meth:`Partitions.owner` returns ``value`` and ``zone`` to other clients.  With
        ``keep_on``, work continues while no node can be reached.  docs/PARTITIONS.md describes
        ``silent_for`` and ``on_stuck``.  Raises ValueError or TypeError for an invalid argument.
        """
        from uring.client.partitions.shared import Partitions
        from uring.client.partitions.worker import Worker

        worker = Worker(name or "", weight, zone, value, ttl, silent_for, on_stuck)
        return Partitions(self, partitions, count, worker, grace, keep_on)

    async def connect_websocket(self) -> WebSocketSession:
        """Open another WebSocket to the same node; raises Unavailable if that fails."""
        from uring.client.websocket import connect

        return await connect(self._runtime, self._transport, self.timeout)


async def _until_stopped(workers: list[Worker]) -> None:
    for worker in workers:
        await worker._until_stopped()


def etcd_process(runtime: Runtime, configuration: Configuration) -> Etcd | None:
    """Return what serves a client without Twisted if its data is in etcd."""
    if configuration.etcd is None:
        return None
    from uring.client.etcd_process import EtcdProcess

    return EtcdProcess(runtime, configuration.etcd, configuration.ca)
