"""Finds owners for ``Router``: each key has a record, which is attached to its owner's lease."""

import math
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from msgspec.structs import replace

from uring.client.context import Context, process_name
from uring.client.routers.key_table import KeyTable
from uring.client.routers.live_key import LiveKey
from uring.client.routers.member_owners import MemberOwners
from uring.client.routers.membership import Membership, check_kind, host_id
from uring.client.routers.options import KeyOptions
from uring.client.routers.owners import CONTACT_SECONDS, Attempt, Forwarding, Identity, explain
from uring.client.routers.records import Records
from uring.client.routers.refusal import NO_CLUSTER, Refusal
from uring.client.routers.search import Search
from uring.client.routers.stages import ACTIVE, Stage
from uring.client.routers.stopping import Stopping
from uring.client.routers.uses import Use, UseKind
from uring.client.workers.channel import Hello
from uring.client.workers.errors import SessionEnded, StepFailed
from uring.client.workers.port import WRONG_ADDRESS
from uring.client.workers.port_options import PortOptions
from uring.core.recipes.routers import DIGESTS_TAG, Worker, workers_prefix
from uring.errors import Conflict, Unavailable, UringError
from uring.utils.runtime.base import Cancellable


class _Claim(Use):
    """A dummy use, which keeps a key live while the application's ``claim`` call is running."""

    kind: UseKind = "request"
    may_evict = True  # no other worker can take its key

    def is_in_thread(self) -> bool:
        return False

    def interrupt(self) -> None:
        pass

    def cancel(self) -> None:
        pass


class RecordedOwners(MemberOwners):
    """Finds each key's owner for a ``Router``, and claims the keys that have none."""

    _records: Records
    _search: Search
    _sweeping: Cancellable

    def __init__(
        self,
        context: Context,
        name: str,
        options: KeyOptions,
        port: PortOptions,
        ttl: float,
        silent_for: float | None,
        has_digests: bool = False,
    ) -> None:
        super().__init__(context, name, port, ttl)
        self.table = KeyTable(context, self.subject, options, NO_CLUSTER)
        self.stopping = Stopping(self.table, is_only_owner=False)
        self.patience = math.inf if silent_for is None else ttl + silent_for
        self._options = options
        self._silent_for = silent_for
        self._tag = DIGESTS_TAG if has_digests else ""

    @property
    def identity(self) -> Identity | None:
        lease = self._membership.held
        if lease is None:
            return None
        return Identity(self._name, process_name(), lease.id, self._membership.secret)

    async def start(self, forwarding: Forwarding) -> None:
        context = self._context
        record = Worker(
            "",
            process_name(),
            host_id(),
            self._options.max_keys,
            sockets=forwarding.sockets,
            tag=self._tag,
        )
        if record.has_digests:
            for other in await self._read_workers():
                if not other.is_stopping:  # after gunicorn's SIGHUP, it is about to leave
                    check_kind(record, other)
        record = replace(record, address=await self._port.open())
        self._forwarding = forwarding
        self._membership = Membership(
            context, self._name, record, self._ttl, self._silent_for, self._lease_ended
        )
        self._records = Records(context, self._name, self._membership, self.table)
        self._search = Search(self._membership)
        self._membership.start()
        self._sweeping = context.runtime.spawn(self._records.keep_sweeping())

    async def _read_workers(self) -> list[Worker]:
        reading = self._context.lease_calls(self._ttl).page(workers_prefix(self._name))
        with suppress(UringError, TimeoutError):
            page = await self._context.runtime.timeout(CONTACT_SECONDS, reading)
            return list(filter(None, map(Worker.of, page.items)))
        return []

    def _lease_ended(self, lease: int, is_own: bool) -> None:
        if is_own:
            self._log_loss()
            self.table.lose_all()
        self._forwarding.cut(lease)

    def _log_loss(self) -> None:
        keys = [live.key for live in self.table.keys.values() if live.stage is Stage.LIVE]
        if keys and self._membership.error is None:
            self._context.runtime.log.warn(
                "{subject} has lost its lease, and so {count} keys, such as {key!r:.100}.  If its "
                "event loop was blocked, as in a debugger, raise silent_for",
                subject=self.subject,
                count=len(keys),
                key=str(keys[0]),
            )

    def _check_hello(self, hello: Hello) -> None:
        membership = self._membership
        if (hello.ring, hello.parties.receiver) != (self._name, process_name()):
            raise StepFailed(WRONG_ADDRESS)
        if membership.prepared is None or membership.prepared.id != hello.parties.receiver_lease:
            raise SessionEnded

    async def route(self, key: str, attempt: Attempt, deadline: float) -> Refusal | None:
        membership = self._membership
        refusal = await self._search.route(key, attempt, deadline)
        return explain(refusal, membership.held) if membership.has_joined_before else refusal

    async def acquire(
        self, key: str, use: Use, may_claim: bool, deadline: float
    ) -> LiveKey | Refusal:
        evict_until = deadline if use.may_evict else None
        operation = partial(self._records.operate, may_claim=may_claim, evict_until=evict_until)
        return await self.table.acquire(key, use, operation, deadline)

    async def claim(
        self, key: str, on_claimed: Callable[[LiveKey], None] = lambda live: None
    ) -> LiveKey:
        """Become the owner of a key that has none.  Raises Conflict or Unavailable.

        ``on_claimed`` is called before the key can become idle.
        """
        membership = self._membership
        deadline = self._context.runtime.seconds() + self._options.timeout
        await membership.changed.until(
            lambda: membership.held or membership.obstacle, self._options.timeout
        )
        if membership.held is None:
            reason = membership.obstacle or "the cluster does not respond"
            raise Unavailable(f"{self.subject} has not joined: {reason}")
        taken = Conflict(f"the key {key!r:.100} already has an owner; claim another one")
        known = self.table.keys.get(key)
        if known is not None and known.stage in ACTIVE and not known.is_released:
            raise taken
        use = _Claim()
        started: list[LiveKey] = []

        async def operate(live: LiveKey) -> Refusal | None:
            started.append(live)
            return await self._records.operate(
                live, may_claim=True, is_explicit=True, evict_until=deadline
            )

        outcome = await self.table.acquire(key, use, operate, deadline)
        if isinstance(outcome, LiveKey):
            # While this call has waited, a request or another claim may have started the key.
            is_own = outcome in started
            if is_own:
                outcome.is_wanted = True
                on_claimed(outcome)
            outcome.leave(use)
            if not is_own:
                raise taken
            return outcome
        if outcome.code == "moved":
            raise taken
        reason = "this worker is full" if outcome.code == "full" else outcome.text
        raise Unavailable(f"the key {key!r:.100} cannot be claimed: {reason}")

    async def close(self) -> None:
        self._port.close()
        self._sweeping.cancel()
        self._records.withdraw_problems()
        if any(live.is_held for live in self.table.keys.values()):
            await self._membership._dispose()
        else:
            await self._membership.close()
