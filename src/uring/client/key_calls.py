"""Calls for keys, transactions and leases.

The classes of results are imported when they are needed, because attrs takes long to import.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from itertools import count
from typing import TYPE_CHECKING, Any, Literal, overload

from uring.client.argument_checks import check_flag, check_number, check_text, check_ttl
from uring.client.errors import InvalidValue, field, parsing
from uring.client.transactions import as_list
from uring.client.transport.commands import Command
from uring.client.transport.failover import Limits, Transport
from uring.client.transport.json_text import Encode, encode
from uring.client.transport.requests import Answer
from uring.client.values import Value, from_json, key_from_json, to_json
from uring.errors import NotFound, NotSupported, Unavailable

if TYPE_CHECKING:
    from uring.client.results import Item, Page, Swap, TxnResult

_READ_STAMP = Command("Stamp", {})


class KeyCalls:
    """Turns each call into a command for the transport.  ``limits`` replace the transport's own.

    With ``retry``, every write of keys carries an idempotency key, so that it can be sent again, to
    another node if need be, when its outcome is unknown.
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

        A value that is not valid UTF-8 is returned as bytes.  With ``detail``, return an
        :class:`Item`, which includes the revisions and the lease.  With ``stale``, the node answers
        immediately from its own copy, which may be out of date.  With ``revision``, return the
        value at that revision, or raise Compacted if it is too old.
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

        Raises PreconditionFailed if the key is not at ``revision``, or if it exists and ``absent``
        is set.  The key is deleted when ``lease`` expires or is revoked.
        """
        fields: dict[str, Any] = {
            "key": check_text("key", key),
            "store": to_json(value),
            "returns": "revision",
        }
        if lease:
            fields["lease"] = check_number("lease", lease)
        if absent and check_flag("absent", absent) and revision:
            raise InvalidValue("a key cannot be absent and have a revision; leave one of them out")
        if absent or revision is not None:
            fields["if_revision"] = check_number("revision", revision or 0)
        return (await self._write("Put", fields)).expect(200, 201).data

    async def delete(self, key: str, *, revision: int | None = None) -> Value | None:
        """Delete ``key``, and return its previous value, or None if it did not exist.

        Raises PreconditionFailed if the key is not at ``revision``.
        """
        fields: dict[str, Any] = {"key": check_text("key", key)}
        if revision is not None:
            fields["if_revision"] = check_number("revision", revision)
        answer = (await self._write("Delete", fields)).expect(200, 404)
        return None if answer.code == 404 else from_json(answer.data)

    async def cas(self, key: str, check: Value | None, store: Value) -> Swap:
        """Compare and swap: set ``key`` to ``store`` if its current value is ``check``.

        With ``check=None``, the key is set only if it does not exist.
        """
        from uring.client.results import Swap

        expected = None if check is None else to_json(check)
        fields = {"key": check_text("key", key), "check": expected, "store": to_json(store)}
        answer = (await self._write("Cas", fields)).expect(201, 409)
        if answer.code == 201:
            return Swap(stored=True)
        return Swap(stored=False, current=None if answer.data is None else from_json(answer.data))

    async def look(self, key: str, *, stale: bool = False, revision: int = 0) -> Item | None:
        """An alias for :meth:`get` with ``detail=True``."""
        return await self.get(key, stale=stale, revision=revision, detail=True)

    async def store(
        self,
        key: str,
        value: Value,
        *,
        revision: int | None = None,
        absent: bool = False,
        lease: int = 0,
    ) -> int:
        """An alias for :meth:`put`."""
        return await self.put(key, value, revision=revision, absent=absent, lease=lease)

    async def remove(self, key: str, *, revision: int | None = None) -> Value | None:
        """An alias for :meth:`delete`."""
        return await self.delete(key, revision=revision)

    async def page(
        self, prefix: str = "", cursor: str | None = None, limit: int = 100, revision: int = 0
    ) -> Page:
        """Return up to ``limit`` keys that start with ``prefix``, in order.

        With ``revision``, return the keys as of that revision.  See docs/reference/limits.md for
        the maximum page size.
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
        """Iterate over all keys that begin with ``prefix``, in order, page by page.

        With ``revision``, all pages show the same state.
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
        """Run the operations in ``then`` if all comparisons succeed, or else ``otherwise``.

        Build the comparisons with :func:`compare`.  Pass ``repeatable`` if the transaction is
        idempotent.  That option only matters when the data is stored in etcd, where a large
        transaction leaves no room for the marker that detects duplicates.
        """
        from uring.client.results import parse_txn

        is_repeatable = check_flag("repeatable", repeatable)
        return parse_txn(await self._txn(compare, then, otherwise, is_repeatable))

    async def _txn(
        self,
        compare: Sequence[Mapping[str, Any]],
        then: Sequence[Mapping[str, Any]],
        otherwise: Sequence[Mapping[str, Any]],
        repeatable: bool = False,
        encode: Encode = encode,
    ) -> Any:
        """Return the result as JSON, for callers that need only a part of it."""
        fields = {
            "compare": as_list("compare", compare),
            "then": as_list("then", then),
            "else": as_list("otherwise", otherwise),
        }
        return (await self._write("Txn", fields, repeatable, encode)).expect(200).data

    async def grant(self, ttl: float) -> int:
        """Create a lease that lasts ``ttl`` seconds (at least 1), and return its ID."""
        answer = await self._run_once(Command("Grant", {"ttl": check_ttl(ttl)}, self._limits.retry))
        return int(field(answer.expect(200, 201).data, "id"))

    async def keep_alive(self, lease: int) -> float:
        """Renew ``lease`` and return its TTL in seconds, or raise NotFound if it has expired."""
        return float(field(await self._on_lease("KeepAlive", lease), "ttl"))

    async def revoke(self, lease: int) -> None:
        """Revoke ``lease`` and delete its keys, or raise NotFound if the lease is gone."""
        await self._on_lease("Revoke", lease)

    async def lease_keys(self, lease: int) -> list[str]:
        """Return the keys attached to ``lease``, or raise NotFound if the lease has expired."""
        return list(map(key_from_json, field(await self._on_lease("Lease", lease), "keys")))

    async def lease_ttl(self, lease: int) -> float:
        """Return the TTL of ``lease`` in seconds, or raise NotFound if the lease has expired."""
        return float(field(await self._on_lease("Lease", lease), "ttl"))

    async def _on_lease(self, name: str, lease: int) -> Any:
        fields = {"lease": check_number("lease", lease)}
        run = {"Revoke": self._run_once, "KeepAlive": self._renew}.get(name, self._run)
        answer = await run(Command(name, fields, self._limits.retry))
        if answer.expect(200, 204, 404).code != 404:
            return answer.data
        if name == "Revoke" and answer.is_repeated:
            return None  # an earlier attempt, whose answer was lost, has ended it
        raise NotFound("the lease does not exist, or has expired")

    def _tries(self, subject: str) -> Iterator[KeyCalls]:
        """Yield calls for each try of a compare-and-swap loop; all tries share one timeout.

        Raises Unavailable when there is no time for another try.
        """
        transport, limits = self._transport, self._limits
        began, spent = transport.seconds(), 0.0
        for tries in count(1):
            yield KeyCalls(transport, limits.after(spent))
            spent = transport.seconds() - began
            # The outcome of a try that the timeout cuts short would be unknown.
            if spent + (2 * spent / tries if tries > 2 else 0) >= limits.timeout:
                break
        raise Unavailable(f"{subject} kept changing for {limits.timeout:g} s; try again")

    async def _run(self, command: Command) -> Answer:
        """Return any reply to a command."""
        answer = await self._transport.ask(command, self._limits)
        return command.from_http(answer) if answer.rid is None else answer

    async def _renew(self, command: Command) -> Answer:
        return await self._transport.renew(command, self._limits)

    async def _run_once(self, command: Command) -> Answer:
        """Return any reply to a command whose late copies must have no effect."""
        if not command.repeatable:
            return await self._run(command)
        answer = await self._transport.ask_once(command, self._limits, _READ_STAMP)
        return command.from_http(answer) if answer.rid is None else answer

    async def _write(
        self, name: str, fields: dict[str, Any], repeatable: bool = False, encode: Encode = encode
    ) -> Answer:
        """Run a command that changes keys."""
        transport = self._transport
        if self._limits.retry:
            fields["idempotency_key"] = transport.idempotency_key()
            answer = await self._run_once(Command(name, fields, True, encode=encode))
            if answer.code != NotSupported.status:
                return answer
            del fields["idempotency_key"]  # etcd has no room for its marker
        return await self._run(Command(name, fields, repeatable, encode=encode))
