"""How a client carries its session's tag: in the router's cookie, or in the application's header.

An entry only reads the tag.  The process that runs the request removes it, and adds its own.
"""

from __future__ import annotations

import os
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import TypeAlias

from uring.client.argument_checks import check_text
from uring.client.errors import InvalidValue
from uring.client.routers.tags import tag_of
from uring.integrations.asgi.exchange import STARTS
from uring.integrations.asgi.headers import NAME, cookie_values, header_values
from uring.integrations.asgi.interface import Message, Scope, Send
from uring.integrations.asgi.key_sources import InvalidKey

Header: TypeAlias = tuple[bytes, bytes]
_DIRECTIVE = re.compile(rb'(?:[^,"]|"[^"]*")+')
_FOR_SHARED_CACHES = (b"public", b"private", b"s-maxage")


class Carrier(ABC):
    @abstractmethod
    def read(self, scope: Scope, is_known: Callable[[str], bool]) -> str:
        """Return the key of the request's session, or "".  Raises InvalidKey."""

    @abstractmethod
    def has_prefix(self, prefix: bytes, scope: Scope) -> bool:
        """Return whether the key begins with ``prefix``.  This is quick, and False if in doubt."""

    @abstractmethod
    def enter(self, prefix: bytes, scope: Scope, send: Send) -> Send:
        """Prepare ``scope`` for the application, and return the application's ``send``.

        That gives the client ``prefix``, which is this process's tag and a dot.
        """

    def enter_own(self, prefix: bytes, scope: Scope, send: Send) -> Send:
        """Like :meth:`enter`, for a request that has the prefix."""
        return self.enter(prefix, scope, send)


class CookieCarrier(Carrier):
    def __init__(self, name: str) -> None:
        self._name = name
        self._start = _check_name("cookie", name, "worker") + b"="

    def read(self, scope: Scope, is_known: Callable[[str], bool]) -> str:
        # Another site of the domain can add a cookie of this name, which the router cannot replace.
        # An error would lock that browser out.
        key = ""
        for value in cookie_values(scope, self._name):
            if key and is_known(tag_of(key)):
                break
            key = value
        return key

    def has_prefix(self, prefix: bytes, scope: Scope) -> bool:
        value: bytes
        for name, value in scope["headers"]:
            if name == b"cookie":
                return value.partition(self._start)[2].startswith(prefix)
        return False

    def enter_own(self, prefix: bytes, scope: Scope, send: Send) -> Send:
        return send

    def enter(self, prefix: bytes, scope: Scope, send: Send) -> Send:
        if any(value.startswith(prefix.decode()) for value in cookie_values(scope, self._name)):
            return send
        # The random part spreads this process's sessions over the others, once it is gone.
        value = prefix + os.urandom(4).hex().encode()
        cookie = self._start + value + b"; Path=/; HttpOnly; SameSite=Lax"
        if scope.get("scheme") in ("https", "wss"):
            cookie += b"; Secure"
        return _editing_headers(send, partial(_set_cookie, cookie))


class HeaderCarrier(Carrier):
    def __init__(self, name: str) -> None:
        self._name = _check_name("header", name, "mcp-session-id").lower()
        if self._name in (b"cookie", b"set-cookie"):
            raise InvalidValue('for sessions in a cookie, pass cookie="worker" instead of header=')

    def read(self, scope: Scope, is_known: Callable[[str], bool]) -> str:
        values = header_values(scope, self._name)
        if len(set(values)) > 1:
            raise InvalidKey(f"the header {self._name.decode()} has several different values")
        return values[0].decode("latin-1") if values else ""

    def has_prefix(self, prefix: bytes, scope: Scope) -> bool:
        values = header_values(scope, self._name)
        return len(values) == 1 and values[0].startswith(prefix)

    def enter(self, prefix: bytes, scope: Scope, send: Send) -> Send:
        scope["headers"] = [
            (name, _without_tag(value) if name == self._name else value)
            for name, value in scope["headers"]
        ]
        return _editing_headers(send, partial(self._add_tag, prefix))

    def _add_tag(self, prefix: bytes, headers: Iterable[Header]) -> list[Header]:
        return [
            (name, prefix + value if value and name.lower() == self._name else value)
            for name, value in headers
        ]


def _check_name(option: str, name: str, example: str) -> bytes:
    if not NAME.fullmatch(check_text(option, name)):
        raise InvalidValue(f'{option} must be only a name, such as "{example}", not {name!r}')
    return name.encode()


def _without_tag(value: bytes) -> bytes:
    return value.partition(b".")[2] if tag_of(value.decode("latin-1")) else value


def _editing_headers(send: Send, edit: Callable[[Iterable[Header]], list[Header]]) -> Send:
    def send_edited(message: Message) -> Awaitable[None]:
        if message["type"] in STARTS:  # the application may reuse its message for other clients
            message = {**message, "headers": edit(message.get("headers") or ())}
        return send(message)

    return send_edited


def _set_cookie(cookie: bytes, headers: Iterable[Header]) -> list[Header]:
    """Also mark the response as private, because a shared cache would move all its clients."""
    others = []
    directives = [b"private"]
    for name, value in headers:
        if name.lower() == b"cache-control":
            found = filter(None, map(bytes.strip, _DIRECTIVE.findall(value)))
            directives += [it for it in found if not it.lower().startswith(_FOR_SHARED_CACHES)]
        else:
            others.append((name, value))
    return [*others, (b"cache-control", b", ".join(directives)), (b"set-cookie", cookie)]
