"""The client's methods for keys, transactions and leases.

The result classes are imported lazily, because importing attrs is slow.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from datetime import timedelta
from itertools import count
from typing import TYPE_CHECKING, Any, Literal, overload

from uring.client.errors import InvalidValue, field, parsing
from uring.client.transport.commands import Command
from uring.client.transport.failover import Limits, Transport
from uring.client.transport.json_text import Encode, encode
from uring.client.transport.requests import Answer
from uring.core.recipes.argument_checks import check_flag, check_number, check_text, check_ttl
from uring.core.recipes.transactions import as_list
from uring.core.recipes.values import Value, from_json, key_from_json, to_json
from uring.errors import NotFound, NotSupported, Unavailable

if TYPE_CHECKING:
    from uring.client.results import Item, Page, Swap, TxnResult

DELETED_PER_REQUEST = 10_000
_READ_STAMP = Command("Stamp", {})


class KeyCalls:
    """The client's methods for keys, transactions and leases.

    Each method sends a command through the transport.  If given, ``limits`` overrides the
    transport's timeouts and retry settings.  When retries are enabled, every write carries an
    idempotency key, so a write with an unknown outcome can safely be resent to any node.
    """

    def __init__(self, transport: Transport, limits: Limits | None = None) -> None:
        self._transport = transport
        self._limits = limits or transport.limits

    @overload
    async def get(
        self, key: str, *, stale: bool = False, revision: int = 0, detail: Literal[False] = False
    ) -> Value | None: ...

    @overload
    async def get(
        self, key: str, *, stale: bool = False, revision: int = 0, detail: Literal[True]
    ) -> Item | None: ...

    async def get(
        self, key: str, *, stale: bool = False, revision: int = 0, detail: bool = False
    ) -> Value | Item | None:
        """Return the value of ``key``, or None if the key does not exist.

        The value is a string, or bytes if it is not valid UTF-8.

        :param stale: If True, the node responds immediately from its local copy of the data, which
            may be out of date.
        :param revision: Read the value as it was at this revision.  Raises Compacted if the cluster
            has already discarded that revision.
        :param detail: If True, return an :class:`Item`, which also has the key's revisions and
            lease.
        """
        fields: dict[str, Any] = {"key": check_text("key", key)}
        if revision:
            fields["revision"] = check_number("revision", revision)
        if stale and check_flag("stale", stale):
            fields["consistency"] = "stale"
        name = "Get"
        if detail and check_flag("detail", detail):
            name = "Look"
        answer = await self._run(Command(name, fields))
        if answer.expect(200, 404).code == 404:
            return None
        if not detail:
            return from_json(answer.data)
        from uring.client.results import parse_item

        return parse_item(answer.data)

    async def put(
        self,
        key: str,
        value: Value,
        *,
        revision: int | None = None,
        absent: bool = False,
        lease: int = 0,
    ) -> int:
        """Store ``value``, a string or bytes, under ``key``, and return the new revision.

        Raises PreconditionFailed if the ``revision`` or ``absent`` condition is not met.

        :param revision: Store the value only if the key was last modified at this revision.
        :param absent: If True, store the value only if the key does not exist.
        :param lease: The ID of a lease from :meth:`grant`.  The key is deleted when that lease
            expires or is revoked.
        """
        fields: dict[str, Any] = {
            "key": check_text("key", key),
            "store": to_json(value),
            "returns": "revision",
        }
        if lease:
            fields["lease"] = check_number("lease", lease)
        if absent and check_flag("absent", absent) and revision:
            raise InvalidValue(
                "a key cannot be absent and have a revision; specify only one of these conditions"
            )
        if absent or revision is not None:
            fields["if_revision"] = check_number("revision", revision or 0)
        return (await self._write("Put", fields)).expect(200, 201).data

    async def delete(self, key: str, *, revision: int | None = None) -> Value | None:
        """Delete ``key``, and return its previous value, or None if it did not exist.

        Pass ``revision`` to delete the key only if it was last modified at that revision.  Raises
        PreconditionFailed if that condition is not met.
        """
        fields: dict[str, Any] = {"key": check_text("key", key)}
        if revision is not None:
            fields["if_revision"] = check_number("revision", revision)
        answer = (await self._write("Delete", fields)).expect(200, 404)
        return None if answer.code == 404 else from_json(answer.data)

    async def delete_prefix(self, prefix: str) -> int:
        """Delete all keys that start with ``prefix``, and return how many were deleted.

        Up to 10,000 keys or 16 MiB are deleted atomically, and more in several steps, so repeat the
        call after an error.  The count leaves out a step whose response was lost.  Raises
        ValueError if ``prefix`` is empty.
        """
        if not check_text("prefix", prefix):
            raise InvalidValue("the prefix must not be empty, because it would delete every key")
        deleted = 0
        while True:
            fields = {"prefix": prefix, "limit": DELETED_PER_REQUEST}
            done = (await self._write("DeletePrefix", fields)).expect(200).data
            deleted += field(done, "deleted")
            if not field(done, "more"):
                return deleted

    async def cas(self, key: str, check: Value | None, store: Value) -> Swap:
        """Compare and swap: set ``key`` to ``store`` if its current value is ``check``.

        With ``check=None``, the key is set only if it does not exist.  Returns a :class:`Swap`,
        which is true only if the value was written.
        """
        from uring.client.results import Swap

        expected = None if check is None else to_json(check)
        fields = {"key": check_text("key", key), "check": expected, "store": to_json(store)}
        answer = (await self._write("Cas", fields)).expect(201, 409)
        if answer.code == 201:
            return Swap(stored=True)
        return Swap(stored=False, current=None if answer.data is None else from_json(answer.data))

    async def page(
        self, prefix: str = "", cursor: str | None = None, limit: int = 100, revision: int = 0
    ) -> Page:
        """Return one :class:`Page` of the keys that start with ``prefix``, sorted by key.

        :param cursor: The previous page's ``cursor``, or None for the first page.
        :param limit: The maximum number of keys to return.  A page never holds more than 1000.
        :param revision: List the keys as they were at this revision.  Raises Compacted if the
            cluster has already discarded that revision.
        """
        from uring.client.results import Page, parse_item

        fields: dict[str, Any] = {"prefix": check_text("prefix", prefix), "limit": limit}
        if cursor:
            fields["cursor"] = cursor
        if revision:
            fields["revision"] = check_number("revision", revision)
        found = (await self._run(Command("List", fields))).expect(200).data
        with parsing(found, "a list of keys"):
            items = tuple(map(parse_item, found["items"]))
            return Page(items, int(found["revision"]), found.get("cursor"))

    async def keys(self, prefix: str = "", *, revision: int = 0) -> AsyncIterator[Item]:
        """Yield an :class:`Item` for each key that starts with ``prefix``, sorted by key.

        The keys are fetched one page at a time, so later pages can reflect later writes.  For a
        consistent view, pass the ``revision`` to read at.
        """
        cursor = None
        while cursor != "":
            page = await self.page(prefix, cursor, 1000, revision)
            for each in page.items:
                yield each
            cursor = page.cursor or ""

    async def txn(
        self,
        compare: Sequence[Mapping[str, Any]] = (),
        then: Sequence[Mapping[str, Any]] = (),
        otherwise: Sequence[Mapping[str, Any]] = (),
        *,
        repeatable: bool | None = None,
    ) -> TxnResult:
        """Run an atomic transaction, and return a :class:`TxnResult`, which is false if it failed.

        :param compare: The conditions to check, each built with :func:`compare`.
        :param then: The operations to run if every condition is met, each built with
            :func:`put_op`, :func:`get_op` or :func:`delete_op`.
        :param otherwise: The operations to run if any condition fails.
        :param repeatable: Pass True if running the transaction twice is harmless, so that the
            client can always retry it.  This matters only for very large transactions on etcd,
            which have no room for the extra operation that uring adds to detect duplicates.
        """
        from uring.client.results import parse_txn

        is_repeatable = check_flag("repeatable", repeatable)
        return parse_txn(await raw_txn(self, compare, then, otherwise, is_repeatable))

    async def grant(self, ttl: float | timedelta) -> int:
        """Create a lease, and return its ID.

        The lease expires after ``ttl`` seconds (at least 1) unless you renew it with
        :meth:`keep_alive`.  When it expires, the keys attached to it are deleted.
        """
        fields = {"ttl": check_ttl(ttl)}
        while True:
            answer = await self._run_once(Command("Grant", fields, self._limits.retry))
            lease = int(field(answer.expect(200, 201).data, "id"))
            # Let a lease expire unused if this client had one with its ID in a previous cluster.
            # The program may still try to renew or revoke that one.
            if lease not in self._transport.leases.previous:
                return lease

    async def keep_alive(self, lease: int) -> float:
        """Renew ``lease`` and return its TTL in seconds, or raise NotFound if it has expired."""
        return float(field(await self._on_lease("KeepAlive", lease), "ttl"))

    async def revoke(self, lease: int) -> None:
        """Revoke ``lease`` and delete its keys, or raise NotFound if the lease does not exist."""
        await self._on_lease("Revoke", lease)

    async def lease_keys(self, lease: int) -> list[str]:
        """Return the keys attached to ``lease``, or raise NotFound if the lease has expired."""
        return list(map(key_from_json, field(await self._on_lease("Lease", lease), "keys")))

    async def lease_ttl(self, lease: int) -> float:
        """Return the original TTL of ``lease`` in seconds.  This is not its remaining time.

        Raises NotFound if the lease has expired.
        """
        return float(field(await self._on_lease("Lease", lease), "ttl"))

    async def _on_lease(self, name: str, lease: int) -> Any:
        fields = {"lease": check_number("lease", lease)}
        run = {"Revoke": self._run_once, "KeepAlive": self._renew}.get(name, self._run)
        answer = await run(Command(name, fields, self._limits.retry))
        if answer.expect(200, 204, 404).code != 404:
            return answer.data
        if name == "Revoke" and answer.is_repeated:
            return None  # already revoked by an earlier attempt, whose response was lost
        raise NotFound("the lease does not exist, or has expired")

    async def _run(self, command: Command) -> Answer:
        """Send ``command``, and return the reply, even if it is an error."""
        answer = await self._transport.ask(command, self._limits)
        return command.from_http(answer) if answer.rid is None else answer

    async def _renew(self, command: Command) -> Answer:
        return await self._transport.renew(command, self._limits)

    async def _run_once(self, command: Command) -> Answer:
        """Like :meth:`_run`, but ensure that a retried write is applied only once."""
        if not command.repeatable:
            return await self._run(command)
        answer = await self._transport.ask_once(command, self._limits, _READ_STAMP)
        return command.from_http(answer) if answer.rid is None else answer

    async def _write(
        self, name: str, fields: dict[str, Any], repeatable: bool = False, encode: Encode = encode
    ) -> Answer:
        """Send a write command, with an idempotency key if retries are enabled."""
        transport = self._transport
        if self._limits.retry:
            fields["idempotency_key"] = transport.idempotency_key()
            answer = await self._run_once(Command(name, fields, True, encode=encode))
            if answer.code != NotSupported.status:
                return answer
            # The transaction is too large for etcd to also record its idempotency key, so resend it
            # without that key.
            del fields["idempotency_key"]
        return await self._run(Command(name, fields, repeatable, encode=encode))


# The client inherits from KeyCalls, so a method would be part of its public API.  The following are
# functions, because they are only for uring's own recipes.


async def raw_txn(
    calls: KeyCalls,
    compare: Sequence[Mapping[str, Any]],
    then: Sequence[Mapping[str, Any]],
    otherwise: Sequence[Mapping[str, Any]],
    repeatable: bool = False,
    encode: Encode = encode,
) -> Any:
    """Like :meth:`KeyCalls.txn`, but return the raw JSON result, to avoid parsing all of it."""
    fields = {
        "compare": as_list("compare", compare),
        "then": as_list("then", then),
        "else": as_list("otherwise", otherwise),
    }
    return (await calls._write("Txn", fields, repeatable, encode)).expect(200).data


def tries_of(calls: KeyCalls, subject: str) -> Iterator[KeyCalls]:
    """Yield a KeyCalls object for each attempt of a compare-and-swap loop.

    All attempts share one timeout.  Raises Unavailable when there is no time for another
    attempt.
    """
    transport = calls._transport
    limits = calls._limits
    began = transport.seconds()
    spent = 0.0
    for tries in count(1):
        yield KeyCalls(transport, limits.after(spent))
        spent = transport.seconds() - began
        # Stop early if the next attempt might time out, because its outcome would be unknown.
        if spent + (2 * spent / tries if tries > 2 else 0) >= limits.timeout:
            break
    raise Unavailable(f"{subject} kept changing for {limits.timeout:g} s; try again")


async def read_pages(calls: KeyCalls, prefix: str, limit: int = 1000) -> AsyncIterator[Page]:
    """Yield the pages of the keys under ``prefix``.  Later pages can reflect later writes."""
    cursor = None
    while True:
        page = await calls.page(prefix, cursor, limit)
        yield page
        if (cursor := page.cursor) is None:
            return
