"""A lock's queue of holders and waiters, and this process's place in it.

:mod:`uring.core.recipes.locks` defines the keys.  A key's creation revision is its fencing token,
so each holder has a greater token than the previous one.

Normally a node manages the queue through the Lock command, and notifies the client when its turn
comes.  If that command is unavailable, the client lists the queue itself, and watches the key just
ahead of its own.
"""

import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

from uring.client.calls.keys import KeyCalls, read_pages
from uring.client.context import Context
from uring.client.errors import InvalidValue, parsing
from uring.client.leases.renewal import HeldLease
from uring.client.results import Item
from uring.client.transport.commands import Command
from uring.client.transport.failover import PAUSE_SECONDS
from uring.client.transport.requests import Answer, Feed
from uring.client.watches.watch import Snapshot, watch
from uring.core.recipes.argument_checks import check_length, check_text
from uring.core.recipes.locks import (
    NAME_RULE,
    SUFFIX_LENGTH,
    is_in_queue,
    is_valid_name,
    lock_key,
    new_lease_id,
)
from uring.core.recipes.transactions import compare, delete_op, get_op, put_op
from uring.core.recipes.values import Value, key_bytes, to_json
from uring.errors import Conflict, NotFound, NotSupported, Unavailable, UringError
from uring.utils.runtime.base import Condition


def check_name(name: str) -> str:
    if not is_valid_name(check_text("the name", name)):
        raise InvalidValue(f"{name!r}: {NAME_RULE}")
    return check_length("the name", name, SUFFIX_LENGTH)


async def read_queue(calls: KeyCalls, name: str) -> tuple[list[Item], int]:
    """Return the keys in the lock's queue, holder first, and the revision of the read."""
    found: list[Item] = []
    revision = 0
    async for page in read_pages(calls, f"{name}/"):
        # Return the first page's revision.  Later pages may also contain newer keys, but they miss
        # no key that has existed since that revision.
        revision = revision or page.revision
        found += queue_of(name, page.items)
    return queue_of(name, found), revision


def queue_of(name: str, items: Iterable[Item]) -> list[Item]:
    """Return the ``items`` that belong to the queue ``name``, oldest first."""
    encoded = key_bytes(name)
    queue = (item for item in items if is_in_queue(encoded, key_bytes(item.key), item.lease))
    return sorted(queue, key=lambda item: item.created)


class Place:
    """This process's key in a lock's queue.  ``on_gone`` is called if the key is deleted."""

    def __init__(
        self, context: Context, name: str, lease: HeldLease, on_gone: Callable[[], None]
    ) -> None:
        self.name = name
        self.lease = lease
        self.token = 0
        self.is_first = False
        self.is_gone = False
        self._context = context
        self._calls = lease.calls
        self._on_gone = on_gone
        self._changed = Condition(context.runtime)
        self._feed = Feed(self._received, self._changed.notify)
        self._request: Command | None = None
        self._awaited: tuple[str, int] | None = None
        """The key whose deletion to wait for, and the revision at which the queue was listed.  Set
        only if the client lists the queue itself."""

    @property
    def key(self) -> str:
        return lock_key(self.name, self.lease.id)

    async def enter(self, value: Value) -> None:
        # First revoke any leases that this client abandoned: their keys may block the queue.
        await self._calls.former.revoke(self._calls)
        lease = self.lease
        sent_at = self._context.runtime.seconds()
        # Choose the lease ID here, so that the lease can be revoked even if the reply is lost.
        lease.id = new_lease_id(os.urandom)
        fields = self._lock_fields(ttl=lease.ttl, value=to_json(value))
        self._request = Command("Lock", fields, True, self._feed)
        answer = await self._calls._run_once(self._request)
        if self._is_supported(answer):
            self._learn(answer)
            lease.keep(sent_at)
            return
        if answer.is_repeated:  # an earlier attempt on another node may have created the key
            await lease.end()
        self._request = None
        lease.id = 0
        await lease.begin()
        self.token = await self._create_key(value)
        lease.own_key = self.key, value
        await self._list()

    async def advance(self) -> None:
        """Wait for a change in the queue that may affect :attr:`is_first` or :attr:`is_gone`.

        Raises UringError if a request fails.
        """
        if self._feed.is_open:
            await self._changed.wait()
            return
        if self._awaited is not None:
            await self._wait_for_removal(*self._awaited)
        else:
            await self._context.runtime.sleep(PAUSE_SECONDS)
        self._awaited = None
        fields = self._lock_fields(token=self.token)
        with suppress(Unavailable):  # the caller retries for as long as the lease is valid
            answer = await self._calls._run(_Resume("Lock", fields, True, self._feed))
            if self._is_supported(answer):
                self._learn(answer)
            else:
                await self._list()

    def close(self) -> None:
        self._feed.close()

    async def leave(self, was_held: bool) -> bool:
        """Leave the queue by deleting this process's key and revoking its lease.

        Returns False if this process held the lock, but its key had already been deleted.
        """
        self.close()
        lease = self.lease
        if self._request is not None and not self._request.was_sent:
            lease.id = 0
        if not was_held:
            await lease.end()
            return True
        lease.give_up()
        try:
            was_there = await self._unlock()
        except UringError, self._context.runtime.Cancelled:
            lease.discard()
            raise
        finally:
            lease.stop()
        if not was_there:
            self._gone()
            # After a backup restore or a disaster recovery, the key still exists, but under a
            # different lease.  Delete it explicitly, now that this holder knows that it has lost
            # the lock.  In a new cluster, the key of that name may be another process's.
            is_own = [] if lease.own_key is None else [compare(self.key, "value", lease.own_key[1])]
            await self._calls.txn(is_own, [delete_op(self.key)], repeatable=True)
        return was_there

    async def _unlock(self) -> bool:
        fields = {"name": self.name, "lease": self.lease.id, "token": self.token}
        answer = await self._calls._run(Command("Unlock", fields, True))
        if answer.code != NotSupported.status:
            return answer.expect(200).data["held"] or answer.is_repeated
        try:
            await self._calls.revoke(self.lease.id)
        except NotFound:
            return answer.is_repeated
        return True

    # -- with the command Lock -------------------------------------------------------------------

    def _lock_fields(self, **more: Any) -> dict[str, Any]:
        return {"name": self.name, "lease": self.lease.id, **more}

    def _is_supported(self, answer: Answer) -> bool:
        return answer.code != NotSupported.status

    def _learn(self, answer: Answer) -> None:
        if answer.expect(200, 404).code == 404:
            self._gone()
            return
        with parsing(answer.data, "a place in a queue"):
            self.token = answer.data["token"]
            self.is_first |= not answer.data["ahead"]

    def _received(self, message: dict[str, Any]) -> None:
        if "Acquired" in message:
            self.is_first = True
            self._changed.notify()
            return
        if "Lost" in message:
            self._gone()
        self._feed.end()

    def _gone(self) -> None:
        self.is_gone = True
        self._on_gone()

    # -- without it ------------------------------------------------------------------------------

    async def _create_key(self, value: Value) -> int:
        """Create this process's key in the queue, and return the key's creation revision.

        An earlier attempt may already have created the key.  Returns 0 if the lease has expired.
        """
        put = put_op(self.key, value, self.lease.id)
        absent = compare(self.key, "created", 0)
        try:
            done = await self._calls.txn([absent], [put], [get_op(self.key)], repeatable=True)
        except Conflict:
            try:
                await self._calls.keep_alive(self.lease.id)
            except NotFound:
                return 0
            raise
        existing = done.results[0]
        return done.revision if existing is None or done.succeeded else existing.created

    async def _list(self) -> None:
        queue, revision = await read_queue(self._calls, self.name)
        ahead = [item.key for item in queue if item.created < self.token]
        self._awaited = ahead[-1] if ahead else self.key, revision
        if any(item.created == self.token for item in queue):
            self.is_first = not ahead
        else:
            self._gone()

    async def _wait_for_removal(self, key: str, revision: int) -> None:
        """Wait until ``key`` is deleted after ``revision``.

        Also returns if the change history has been compacted, because the deletion may have been
        missed.
        """
        async with watch(self._context, "kv", key, revision + 1) as changes:
            async for news in changes:
                if isinstance(news, Snapshot) or news.event.get("Delete", {}).get("key") == key:
                    return


class _Resume(Command):
    """A Lock command that resumes waiting with an existing token, and so counts as a read."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.is_read = True
