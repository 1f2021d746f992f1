"""A blocking client for the etcd API, which both etcd and uring serve.  Used by ``uring copy``.

The client has two key prefixes, one for users' keys and one for rings, because uring stores them
separately.  An ``etcd://`` address names an etcd cluster that holds uring's data.  Such an address
includes a root prefix, which both key prefixes start with.
"""

import re
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress

from attrs import evolve
from google.protobuf.message import Message

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.settings import Settings
from uring.core.etcd_protocol import messages as m
from uring.errors import Unauthorized, UringError
from uring.etcd_engine.address import SCHEMES, EtcdAddress, Login, parse, require_no_password
from uring.etcd_engine.grpc import methods
from uring.etcd_engine.grpc.channel import Channel
from uring.etcd_engine.grpc.errors import LoginFailed, Refusal
from uring.etcd_engine.grpc.methods import Method
from uring.utils.inputs.addresses import PLAIN, SECURE
from uring.utils.runtime import threaded

PAGE_KEYS = 100
"""The number of keys per page.  A whole page must fit in one transaction."""
MARKER = b"uring-copy"
"""A scratch key that is written repeatedly to raise etcd's revision."""
REACHABLE_GAP = 10**9
"""Writing more often would take weeks.  A revision that started from the clock is far beyond it."""


class EtcdClient:
    keys, rings = b"", b"\0uring/ring/"
    """The key prefixes for clients' keys and for rings."""
    revision = 0
    """The cluster's revision, as reported in the most recent response."""

    def __init__(self, settings: Settings, address: str, login: Login | None) -> None:
        self.is_engine = address.startswith(tuple(SCHEMES))
        self._attempt_seconds = settings.timeout / 2
        runtime = threaded.ThreadedRuntime(lambda each: each)
        try:
            require_no_password(address)
            found = parse(address) if self.is_engine else _parse_plain(address)
            found = found.with_defaults(settings.ca, settings.certificate)
            found = evolve(found, login=login or found.login)
            network = runtime.network(None)
            self._channel = Channel(found, runtime, network, settings.timeout, wait_for_ready=False)
        except ValueError as problem:
            raise Stop(exit_codes.BAD_USE, str(problem)) from None
        if self.is_engine:
            self.keys = found.prefix + b"kv/"
            self.rings = found.prefix + b"system/ring/"

    def call[R: m.Response](self, method: Method[R], request: Message) -> R:
        """Send a request that is safe to retry, and return the response.

        Raises a UringError if the request or the login fails.
        """
        calling = self._channel.call(
            method, request, repeatable=True, attempt_seconds=self._attempt_seconds
        )
        try:
            response = threaded.run(calling)
        except Refusal as refusal:
            raise refusal.to_error() from None
        except LoginFailed as error:
            raise Unauthorized(str(error)) from None
        self.revision = response.header.revision
        return response

    def has_keys(self, prefix: bytes) -> bool:
        request = m.RangeRequest(
            key=prefix or b"\0", range_end=_after(prefix), limit=1, keys_only=True
        )
        return bool(self.call(methods.RANGE, request).kvs)

    def pages(self, prefix: bytes) -> Iterator[list[m.KeyValue]]:
        """Yield pages of the keys that start with ``prefix``, with the prefix removed.

        Each page is read at the current revision rather than from one snapshot, because etcd may
        compact an older revision at any time.
        """
        key = prefix or b"\0"
        end = _after(prefix)
        while True:
            page = self.call(methods.RANGE, m.RangeRequest(key=key, range_end=end, limit=PAGE_KEYS))
            items = list(page.kvs)
            for each in items:
                each.key = each.key[len(prefix) :]
            yield items
            if not page.more:
                return
            key = prefix + items[-1].key + b"\0"

    def put(self, prefix: bytes, items: Iterable[m.KeyValue]) -> None:
        """Store keys in one transaction."""
        puts = (m.PutRequest(key=prefix + each.key, value=each.value) for each in items)
        self._transact(m.RequestOp(request_put=each) for each in puts)

    def delete(self, prefix: bytes, keys: Iterable[bytes]) -> None:
        """Delete keys in one transaction."""
        deletes = (m.DeleteRangeRequest(key=prefix + key) for key in keys)
        self._transact(m.RequestOp(request_delete_range=each) for each in deletes)

    def _transact(self, ops: Iterable[m.RequestOp]) -> None:
        self.call(methods.TXN, m.TxnRequest(success=tuple(ops)))

    def raise_revision(self, other: EtcdClient, seconds: float) -> str:
        """Raise this cluster's revision to match the revision of ``other``.

        Return "" on success, otherwise the reason for the failure.

        Fencing tokens are revisions, so without this they could decrease after a migration.  A
        uring node can set its revision directly.  On etcd, only writes raise the revision, so this
        method writes the scratch key MARKER repeatedly, for up to ``seconds``.  It does so only if
        the source or the target is an ``etcd://`` address.  In a copy between plain etcd addresses,
        programs that use etcd without uring would see those writes.
        """
        try:
            self.call(methods.RAISE_REVISION, m.RaiseRevisionRequest(revision=other.revision))
            return ""
        except UringError as error:
            reason = f"raising it requires uring nodes and the admin role ({error})"
        # Send an empty transaction to refresh self.revision.  If that fails, continue with the last
        # known revision.
        with suppress(UringError):
            self._transact(())
        if other.revision - self.revision > REACHABLE_GAP:
            reason = "only uring nodes can skip that far, and only for the admin role"
        elif self.revision < other.revision and (self.is_engine or other.is_engine):
            deadline = time.monotonic() + seconds
            while self.revision < other.revision and time.monotonic() < deadline:
                self.put(self.keys, [m.KeyValue(key=MARKER)])
            self.delete(self.keys, [MARKER])
            reason = "--follow raises it for as long as it runs"
        if self.revision >= other.revision:
            return ""
        return f"the target has revision {self.revision}, the source {other.revision}; {reason}"


def _parse_plain(address: str) -> EtcdAddress:
    """Parse an address of the form HOST:PORT or http(s)://HOST:PORT.

    Like an ``etcds://`` address, it may include a login and TLS files.
    """
    place, mark, query = address.partition("?")
    place = re.sub(r"(?i)\bhttps?://", lambda scheme: scheme[0].lower(), place)
    parts = place.split(",")
    if len({each.startswith(SECURE) for each in parts}) > 1:
        raise ValueError("use https:// for all endpoints of an address, or for none")
    hosts = ",".join(each.removeprefix(SECURE).removeprefix(PLAIN).rstrip("/") for each in parts)
    if "/" in hosts:
        raise ValueError("only etcd:// and etcds:// have a path; name other keys with PREFIX")
    scheme = "etcds://" if place.startswith(SECURE) else "etcd://"
    if all(each.startswith(PLAIN) for each in parts):
        scheme = "etcd+http://"
    return evolve(parse(f"{scheme}{hosts}{mark}{query}"), prefix=b"")


def _after(prefix: bytes) -> bytes:
    """Return the exclusive end of a prefix's key range.  To etcd, a zero byte means no end."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes((stripped[-1] + 1,)) if stripped else b"\0"
