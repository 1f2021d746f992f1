"""A client of etcd's JSON API, which both etcd and uring serve, for ``uring copy``.

Where etcd stores the data of uring, all keys have a prefix.  Rings are separate from the keys of
clients, both there and at the port of a node, so each address stands for two beginnings of keys.
"""

from __future__ import annotations

import time
from base64 import b64decode, b64encode
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, BinaryIO

import msgspec

from uring.cli import exit_codes
from uring.cli.run import Settings, Stop
from uring.client import blocking
from uring.client.blocking import BlockingTransport
from uring.client.endpoints import SECURE, endpoint
from uring.client.errors import parsing
from uring.client.transport import Limits, Request
from uring.errors import Unauthorized, UringError
from uring.etcd_engine.address import SCHEMES, EtcdAddress, parse

PAGE_KEYS = 100
"""The number of keys that are read together, fewer than the operations of a transaction."""
MARKER = b"uring-copy"
"""A key that is changed to raise the revision of etcd."""


class EtcdClient:
    keys, rings = b"", b"\0uring/ring/"
    """The beginnings of the keys of clients, and of those of rings."""
    revision = 0
    """That of the last response."""

    def __init__(self, settings: Settings, address: str, login: BinaryIO | None) -> None:
        self.is_engine = address.startswith(tuple(SCHEMES))
        limits = Limits(settings.timeout, None, retry=True, wait_for_ready=False)
        try:
            found = parse(address) if self.is_engine else _parse_plain(address)
            self._transport = BlockingTransport(
                list(found.endpoints), limits, found.ca or settings.ca, None, found.certificate
            )
        except ValueError as problem:
            raise Stop(exit_codes.BAD_USE, str(problem)) from None
        if self.is_engine:
            self.keys, self.rings = found.prefix + b"kv/", found.prefix + b"system/ring/"
        self._headers: dict[str, str] = {}
        self._login = None if login is None else login.read().decode().strip()
        self._log_in()

    def _log_in(self) -> None:
        if self._login is not None:
            name, _, password = self._login.partition(":")
            self._headers = {}
            found = self._send("auth/authenticate", name=name, password=password)
            self._headers = {"Authorization": found["token"]}

    def call(self, path: str, **fields: Any) -> Any:
        """Return the response to a request that may be repeated.  Raises UringError."""
        try:
            return self._send(path, **fields)
        except Unauthorized:
            if self._login is None:
                raise
        self._log_in()  # etcd forgets a token that was not used for five minutes
        return self._send(path, **fields)

    def _send(self, path: str, **fields: Any) -> Any:
        body = msgspec.json.encode(fields)
        # etcd answers unknown paths with a plain 404, which other members would do as well.
        request = Request("POST", f"/v3/{path}", body, self._headers, repeatable=True, accepts=404)
        answer = blocking.run(self._transport.ask(request)).expect(200)
        with parsing(answer.data, "a response of etcd's API"):
            self.revision = int(answer.data["header"].get("revision", 0))
        return answer.data

    def has_keys(self, prefix: bytes) -> bool:
        key, end = _encode(prefix or b"\0"), _encode(_after(prefix))
        return "kvs" in self.call("kv/range", key=key, range_end=end, limit=1, keys_only=True)

    def pages(self, prefix: bytes) -> Iterator[list[Any]]:
        """Yield the keys with a prefix, which is cut off."""
        key, end = prefix or b"\0", _after(prefix)
        while True:
            page = self.call("kv/range", key=_encode(key), range_end=_encode(end), limit=PAGE_KEYS)
            found = page.get("kvs", [])
            key = b64decode(found[-1]["key"]) + b"\0" if found else b""
            for each in found:
                each["key"] = b64decode(each["key"])[len(prefix) :]
            yield found
            if not page.get("more"):
                return

    def change(self, kind: str, prefix: bytes, items: Iterable[dict[str, Any]]) -> None:
        """Store or delete keys in one transaction."""
        ops = [{kind: {**each, "key": _encode(prefix + each["key"])}} for each in items]
        self.call("kv/txn", success=ops)

    def raise_revision(self, other: EtcdClient, seconds: float) -> str:
        """Let the revision reach that of ``other``; return why it has not, or nothing.

        Fencing tokens are revisions, and each one must be greater than those before the move.  The
        revision of etcd rises only by changes.  They are made for up to ``seconds``, but not for
        programs that use etcd without uring, which would see the key that is changed.
        """
        try:
            self.call("maintenance/raise-revision", revision=other.revision)
            return ""
        except UringError as error:
            reason = f"the role admin and nodes of uring are needed to raise it ({error})"
        with suppress(UringError):  # the last known revision is good enough for a warning
            self.call("kv/txn")
        if self.revision < other.revision and (self.is_engine or other.is_engine):
            key, deadline = _encode(self.keys + MARKER), time.monotonic() + seconds
            while self.revision < other.revision and time.monotonic() < deadline:
                self.call("kv/put", key=key)
            self.call("kv/deleterange", key=key)
            reason = "--follow raises it for as long as it runs"
        if self.revision >= other.revision:
            return ""
        return f"the target has revision {self.revision}, the source {other.revision}; {reason}"


def _parse_plain(address: str) -> EtcdAddress:
    """Return an address for etcd's clients, which may have the query of ``etcds://``."""
    place, _, query = address.partition("?")
    endpoints = tuple(map(endpoint, place.split(",")))
    if query and not all(each.startswith(SECURE) for each in endpoints):
        raise ValueError(f"{query!r}: the files for TLS need an address with https://")
    files = parse(f"etcds://{endpoints[0].removeprefix(SECURE)}?{query}")
    return EtcdAddress(endpoints, b"", files.ca, files.certificate)


def _encode(data: bytes) -> str:
    return b64encode(data).decode()


def _after(prefix: bytes) -> bytes:
    """Return the end of the range of a prefix; a zero byte stands for the end of all keys."""
    stripped = prefix.rstrip(b"\xff")
    return stripped[:-1] + bytes((stripped[-1] + 1,)) if stripped else b"\0"
