"""Runs the etcd engine in a client's event loop, from the first call until the client is closed."""

from typing import Any

from uring.client.configuration import Configuration
from uring.client.transport.token_source import TokenSource
from uring.client.witness.launcher import WatchedLease, Witness
from uring.core.keyspace.keys import AUTH
from uring.core.recipes.known_cluster import KnownCluster
from uring.errors import Unauthorized
from uring.etcd_engine.address import EtcdAddress
from uring.etcd_engine.engine import EtcdEngine
from uring.etcd_engine.grpc.errors import LoginFailed
from uring.etcd_engine.idempotency import KEEP_SECONDS
from uring.etcd_engine.keepers import TTL_MS, Keepers
from uring.etcd_engine.reactor_adapter import await_in, runtime_in
from uring.etcd_engine.translation import Translation
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.auth.token_guards import TokenGuards
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.job_summary.passes import JobPasses
from uring.utils.runtime.base import Runtime, Task


class RunningEngine:
    """A started etcd engine, which runs until the client is closed."""

    def __init__(
        self, host: Runtime, address: EtcdAddress, given: Configuration, cluster: KnownCluster
    ) -> None:
        runtime = runtime_in(host)
        limits = given.limits
        # The client retries a write until its timeout expires.  The idempotency marker, which lets
        # the engine detect those retries, must be kept at least that long.
        marker_seconds = max(KEEP_SECONDS, min(limits.timeout, 86_400))
        self.engine = EtcdEngine(address, runtime, marker_seconds, limits.wait_for_ready, cluster)
        self.engine.follows_all_members = False
        self.keepers: Keepers | None = None
        self._guards = TokenGuards(self.engine, Limits(), runtime.reactor)
        self.passes = JobPasses(self.engine, runtime.reactor)
        self._token = given.token_source
        self.engine.start()

    async def guard(self) -> Guard:
        """Return a view of the engine that enforces the permissions of the client's token.

        Raises UringError if etcd is unavailable or the token is rejected.
        """
        header = self._token.headers().get("Authorization")
        if header or not self.engine.is_current() or self.engine.access.required:
            try:
                await self.engine.catch_up()
            except LoginFailed as error:
                raise Unauthorized(str(error)) from None
        return self._guards.for_header(header, "")

    def authenticate(self, token: str) -> Guard:
        return self._guards.authenticate(token, "")

    async def stop(self) -> None:
        self.passes.stop()
        if self.keepers is not None:
            await self.keepers.stop()
        await self.engine.stop()


class EngineHost:
    """Owns the engine for one event loop, and tracks the calls and connections that use it."""

    def __init__(
        self, host: Runtime, address: EtcdAddress, given: Configuration, cluster: KnownCluster
    ) -> None:
        self.host = host
        self._cluster = cluster
        self._address = address
        self._given = given
        self.witness = Witness(
            host,
            self._endpoints,
            address.ca,
            TokenSource(),
            self._about_etcd(),
            address.certificate,
            cluster,
        )
        self._running: RunningEngine | None = None
        self._stopping: Task[None] | None = None
        self._users: set[object] = set()
        self._is_closed = False
        self._keeper_lease: WatchedLease | None = None

    def _endpoints(self) -> list[str]:
        running = self._running
        return running.engine.channel.in_order() if running else list(self._address.endpoints)

    def _about_etcd(self) -> dict[str, Any]:
        """Return the settings that the witness process needs in order to use etcd.

        See :class:`uring.client.witness.etcd.EtcdLease`.
        """
        login = self._address.login
        return {
            "key": Translation(self._address.prefix).key(AUTH).hex(),
            "login": login and [login.name, login.password, login.password_file],
        }

    @property
    def running(self) -> RunningEngine:
        if self._running is None:
            self._running = RunningEngine(self.host, self._address, self._given, self._cluster)
        return self._running

    def start_keepers(self) -> None:
        running = self.running
        if running.keepers is None:
            running.keepers = Keepers(running.engine, running.engine.clock)
            running.keepers.leadership.on_grant = self._watch_keeper_lease
            self._cluster.followers[running.keepers.leadership] = None
            running.keepers.start()

    def _watch_keeper_lease(self, lease: int) -> None:
        """Have the witness process revoke the partition keeper's lease if this process dies.

        Another process can then take over as the keeper without waiting for the lease to expire.
        """
        self._release_keeper_lease()
        about = {"lease": lease, "ttl": TTL_MS / 1000, "silent_for": None, "on_stuck": None}
        # All deadlines are 0, which tells the witness not to renew the lease.
        self._keeper_lease = self.witness.watch(lambda: None, [0.0] * 3, **about)

    def _release_keeper_lease(self) -> None:
        watched, self._keeper_lease = self._keeper_lease, None
        if watched is not None:
            watched.release()

    async def close(self) -> None:
        """Stop the engine once all calls have finished.  Later calls start a temporary engine."""
        self._is_closed = True
        self._stop_if_unused()
        if self._stopping is not None:
            await self._stopping.finish()

    def enter(self, user: object) -> RunningEngine:
        self._users.add(user)
        return self.running

    def leave(self, user: object) -> None:
        self._users.discard(user)
        if self._is_closed:
            self._stop_if_unused()

    def _stop_if_unused(self) -> None:
        running = self._running
        if running is not None and not self._users:
            self._stopping = self.host.start(self._stop(running))
            self._running = None

    async def _stop(self, running: RunningEngine) -> None:
        try:
            await await_in(self.host, running.stop())
        finally:
            self._release_keeper_lease()
        if running.keepers is not None:
            await self.witness.close()
