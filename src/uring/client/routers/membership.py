"""Registers a router's worker in the cluster, and follows the other workers."""

import os
import socket
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from uring.client.context import Context
from uring.client.errors import InvalidValue
from uring.client.leases.renewal import HeldLease
from uring.client.leases.session import Session
from uring.client.problems import Problem
from uring.client.results import Item
from uring.client.routers.calls import RouterCalls
from uring.client.watches.followed_keys import FollowedKeys
from uring.client.workers.joining import JoinLoop
from uring.client.workers.port_options import is_loopback
from uring.core.recipes.locks import split_key
from uring.core.recipes.routers import Worker, worker_subject, workers_prefix
from uring.utils.runtime.endpoints import host_and_port


def host_id() -> str:
    """Return a text that is equal for processes which share a loopback interface."""
    parts = [socket.gethostname()]
    with suppress(OSError):  # only Linux has these
        parts.append(Path("/proc/sys/kernel/random/boot_id").read_text().strip())
        parts.append(os.readlink("/proc/self/ns/net"))
    return " ".join(parts)


def has_placeholders(workers: Iterable[Item]) -> bool:
    """Return whether some workers' registrations are empty, as a restored cluster leaves them."""
    return any(each.lease and not each.value for each in workers)


def check_kind(record: Worker, other: Worker) -> None:
    """Raise InvalidValue if the worker ``record`` cannot share a router with ``other``."""
    if record.has_digests and not other.tag:
        raise InvalidValue(
            "this Router records only digests of its keys, because they come from a cookie or an "
            f"Authorization header, but the worker {other.process!r} records the keys themselves, "
            "so a key could get two owners; stop all such workers first, and if one was killed, "
            "wait for its ttl"
        )
    if other.kind != record.kind:
        raise InvalidValue(
            f"this worker is a {record.kind}, but the worker {other.process!r} is a "
            f"{other.kind} with the same name; give each router its own name"
        )


class Membership(Session):
    """Keeps a worker registered in the cluster, and tracks the router's other workers.

    :param on_end: Called with each lease that has ended, and whether it was this worker's.
    """

    def __init__(
        self,
        context: Context,
        name: str,
        record: Worker,
        ttl: float,
        silent_for: float | None,
        on_end: Callable[[int, bool], None],
    ) -> None:
        self._problem = Problem(context, worker_subject(name), kind="cluster")
        # It retries forever, because requests without a key still work meanwhile.
        joining = JoinLoop(
            context,
            worker_subject(name),
            self._problem,
            is_server=True,
            on_failure=lambda: self.changed.notify(),
        )
        super().__init__(context, workers_prefix(name), ttl, joining, silent_for)
        self.workers: dict[int, Worker] = {}
        """The running workers by their leases, including this one."""
        self.is_restoring = False
        """Whether the cluster was restored from a backup so recently that workers from before may
        still own keys, of which it has no records."""
        self.on_change: Callable[[], None] = lambda: None
        """Called when the list of workers has first been read, and whenever it changes."""
        self.record = record
        self.secret = b""
        self.changed = self._changed
        self._name = name
        self._followed = FollowedKeys(context, workers_prefix(name), raises="never")
        self._on_end = on_end
        self.prepared: HeldLease | None = None
        """The lease under which the worker is ready to register, as it has fetched the router's
        secret and found no incompatible worker.  None until then."""
        self._has_registered = False

    @property
    def held(self) -> HeldLease | None:
        """The lease under which this worker is registered, or None if it has no valid one."""
        lease = self.lease
        is_listed = lease is not None and self.registered_at and lease.id in self.workers
        return lease if lease is not None and is_listed and lease.seconds_left else None

    @property
    def obstacle(self) -> str:
        """The error that keeps this worker from registering, or "" if there is none."""
        if self.error is not None:
            return "its client was closed"
        return "" if self.registered_at else self.joining.refusal

    @property
    def has_joined_before(self) -> bool:
        """Whether the worker has joined at least once, and nothing forbids it to join again."""
        return self._has_registered and not self.obstacle

    @property
    def others(self) -> list[Worker]:
        own = self.record.address  # its own announcement may not have come back yet
        return [each for each in self.workers.values() if each.address != own]

    @property
    def successors(self) -> list[Worker]:
        """The other workers that are neither draining nor stopping."""
        return [each for each in self.others if not each.is_stopping]

    @property
    def defers_to_successors(self) -> bool:
        """Whether this worker is draining, and has a successor to leave new keys or sessions to.

        It may have none yet, because gunicorn signals the old workers before new ones have started.
        """
        return self.record.is_draining and bool(self.successors)

    def start(self, *tasks: Awaitable[None]) -> None:
        """Register the worker in the background, and run ``tasks`` until this object is closed."""
        self.open(self._follow(self._followed), *tasks)

    def announce_drain(self, seconds: float) -> None:
        if not self.record.is_stopping:
            until = self.runtime.wall_time() + seconds
            self.record = replace(self.record, is_stopping=True, drain=seconds, drains_until=until)
            self.publish_soon()

    def announce_closed(self) -> None:
        self.record = replace(self.record, sockets="")
        self.publish_soon()

    def announce_stop(self) -> None:
        self.record = replace(self.record, is_stopping=True, drains_until=0)
        self.publish_soon()

    async def read_list(self) -> list[Item]:
        """Fetch the current registrations of the router's workers from the cluster."""
        return [each async for each in self.calls.keys(workers_prefix(self._name))]

    # -- joining -----------------------------------------------------------------------------------

    def _value(self) -> str:
        return self.record.encode()

    async def publish(self) -> None:
        if self.lease is not None and self.prepared is not self.lease:
            await self._prepare()
        await super().publish()

    async def _prepare(self) -> None:
        lease = self.lease
        secret = await RouterCalls(self._context, self._name, self.ttl).secret()
        self._check_others(await self.read_list())
        if self.lease is lease:
            self.secret = secret
            self.prepared = lease

    @property
    def _advertises_loopback(self) -> bool:
        return is_loopback(host_and_port(self.record.address)[0])

    def _check_others(self, others: Iterable[Item]) -> None:
        for worker in filter(None, map(Worker.of, others)):
            check_kind(self.record, worker)
            if worker.host != self.record.host and self._advertises_loopback:
                raise InvalidValue(
                    f"this worker advertises {self.record.address}, which the worker "
                    f"{worker.process!r} on another host cannot reach; pass this host's address "
                    "as advertise="
                )

    def _on_registered(self) -> None:
        self._has_registered = True
        self._on_keys(())
        self.changed.notify()

    def _on_lease_lost(self) -> None:
        lease = self.prepared
        self.prepared = None
        if lease is not None:
            self._on_end(lease.id, True)

    def _on_closed(self) -> None:
        self._problem.withdraw()

    # -- the other workers -------------------------------------------------------------------------

    def _on_keys(self, changed: Iterable[str]) -> None:
        for key in changed:
            found = split_key(key.encode(errors="replace"))
            if found is None or key != self.key_of(found[1]):
                continue
            worker = Worker.of(self.keys.get(key))
            is_peer = worker is not None and worker.kind == self.record.kind
            self._update_worker(found[1], worker if is_peer else None)
        self.is_restoring = has_placeholders(self.keys.values())
        if self._followed.is_filled:
            self.on_change()
        own = self.keys.get(self.key)
        if own is not None and self.registered_at:
            try:  # a conflicting worker may have joined at the same time
                self._check_others(it for it in self.keys.values() if it.created < own.created)
            except InvalidValue as error:
                self.lose_lease(str(error))

    def _update_worker(self, lease: int, worker: Worker | None) -> None:
        known = self.workers.get(lease)
        if worker is None:
            self.workers.pop(lease, None)
        else:
            self.workers[lease] = worker
        if known is None:
            return
        # An empty cluster can give a known ID to another process.
        if worker is None or (worker.process, worker.address) != (known.process, known.address):
            self._on_end(lease, False)
