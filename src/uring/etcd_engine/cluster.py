"""This process's cache of the etcd cluster's revision and of uring's access tokens."""

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred

from uring.core.auth.tokens import Access
from uring.core.engine.callbacks import Check
from uring.core.etcd_protocol import messages as m
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import AUTH, AUTH_REVISION
from uring.core.keyspace.records import KeyValue
from uring.errors import Unavailable, UringError
from uring.etcd_engine.grpc import methods
from uring.etcd_engine.grpc.channel import Channel
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.translation import Translation

CURRENT_SECONDS = 3.0
"""Cached data is served only if etcd has responded within this many seconds."""


@define
class State:
    """An in-memory copy of keys that were read from etcd.

    It implements :class:`uring.core.keyspace.state.Readable`, so that code written for a node's
    state can read these keys.
    """

    _items: dict[bytes, bytes]
    _names: list[bytes] = field(init=False)
    """The keys of ``_items``, in ascending order."""

    def __attrs_post_init__(self) -> None:
        self._names = sorted(self._items)

    @classmethod
    def of(cls, items: Iterable[KeyValue]) -> State:
        found = {item.name: item.record for item in items}
        if AUTH in found:
            revision = KeyValue(AUTH, found[AUTH]).mod_revision
            found[AUTH_REVISION] = revision.to_bytes(8)
        return cls(found)

    def get(self, key: bytes) -> bytes | None:
        return self._items.get(key)

    def iterate(
        self, prefix: bytes, start: bytes = b"", stop: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        for place in range(bisect_left(self._names, max(prefix, start)), len(self._names)):
            name = self._names[place]
            if not name.startswith(prefix) or (stop and name >= stop):
                return
            yield name, self._items[name]

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        return (name for name, _ in self.iterate(prefix, start, stop))

    def close(self) -> None:
        """Do nothing.  This method exists because callers expect a node's ``StateView``."""


@define(eq=False)
class Cluster:
    channel: Channel
    names: Translation
    seconds: Callable[[], float]
    """Returns the time of a monotonic clock, in seconds."""
    access: Access = field(factory=lambda: Access(is_current=False), init=False)
    header: m.ResponseHeader = field(factory=m.ResponseHeader, init=False)
    """The header of the response with the highest revision so far."""
    tokens_valid_at: int = field(default=0, init=False)
    """The highest revision at which the cached access tokens are known to have been current."""
    problem: UringError | None = field(default=None, init=False)
    """The error of the last :meth:`catch_up`, or None if it succeeded."""
    _answered_at: float = field(default=float("-inf"), init=False)
    _waiting: list[Deferred[None]] = field(factory=list, init=False)
    """The callers of :meth:`catch_up` that are waiting for the next read to start."""
    _is_reading: bool = field(default=False, init=False)

    def is_current(self, elections: int = 1) -> bool:
        return self.seconds() - self._answered_at < elections * CURRENT_SECONDS

    def forget(self) -> None:
        """Drop the cached revisions, because etcd was replaced or restored."""
        self.header = m.ResponseHeader()
        self.tokens_valid_at = 0
        self.access.is_current = False
        self._answered_at = float("-inf")

    def note(self, response: m.Response) -> int:
        """Record a response's header if it is the newest, and return the response's revision."""
        header = response.header if response.HasField("header") else self.header
        if header.revision >= self.header.revision:
            self.header = header
        return header.revision

    def catch_up(self) -> Deferred[None]:
        """Refresh the revision and the access tokens with a linearizable read.

        A read that is already in flight could miss a token change made just before this call.  The
        caller therefore waits for the next read, which all waiting callers share.
        """
        waiter: Deferred[None] = Deferred()
        self._waiting.append(waiter)
        if not self._is_reading:
            Deferred.fromCoroutine(self._serve_waiting())
        return waiter

    async def _serve_waiting(self) -> None:
        self._is_reading = True
        try:
            while self._waiting:
                waiting, self._waiting = self._waiting, []
                try:
                    await self.read_tokens()
                # Fail the callers of this read, and also those that are queued for the next read.
                # That read would probably take just as long and fail in the same way.
                except UringError as error:
                    waiting = waiting + self._waiting
                    self._waiting = []
                    self.problem = error
                    for waiter in waiting:
                        waiter.errback(error)
                else:
                    for waiter in waiting:
                        waiter.callback(None)
        finally:
            self._is_reading = False

    async def read_tokens(self, is_stale: bool = False, **options: Any) -> m.ResponseHeader:
        """Reload the access tokens from etcd, and return the response's header.

        Raise Unavailable if etcd cannot be reached, or refuses the read.
        """
        request = self.names.range(Range(AUTH), is_stale)
        known = self.header.revision
        try:
            found = await self.channel.call(methods.RANGE, request, **options)
        except Refusal as refusal:
            prefix = self.names.prefix.decode()
            raise Unavailable(f"etcd does not show the keys below {prefix}: {refusal}") from None
        if not is_stale:
            self._answered_at = self.seconds()
            self.problem = None
            # The revision went backwards, so etcd was restored from a backup.
            if found.header.revision < known:
                self.header = found.header
                self.tokens_valid_at = 0
        self.load_tokens(found.kvs, self.note(found))
        if not is_stale:
            # Set this only after loading the tokens, because requests are authorized against the
            # tokens as soon as it is True.
            self.access.is_current = True
        return found.header

    def load_tokens(self, kvs: Sequence[m.KeyValue], revision: int) -> None:
        """Use the access tokens that were read at ``revision``, unless newer ones are known."""
        if revision >= self.tokens_valid_at:
            self.tokens_valid_at = revision
            self.access.load(State.of(map(self.names.item, kvs)))


@define(eq=False)
class Permit:
    """A group of requests, and the revision of the access tokens that they were checked against."""

    access: Access
    revision: int
    check: Check | None
    """Rechecks the requests' permissions.  None for internal requests, which need no token."""
    requests: Sequence[Any]

    def renew(self) -> int:
        """Recheck the requests if the access tokens have changed, and return the tokens' revision.

        Raise UringError if the current tokens forbid any of the requests.
        """
        if self.revision != self.access.revision and self.check is not None:
            for problem in filter(None, self.check(self.requests)):
                raise problem
        self.revision = self.access.revision
        return self.revision

    def of(self, requests: Sequence[Any]) -> Permit:
        """Return a permit for a subset of the requests."""
        return Permit(self.access, self.revision, self.check, requests)
