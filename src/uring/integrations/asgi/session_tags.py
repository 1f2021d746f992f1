"""How a client carries its session's tag: in the router's cookie, or in the application's header.

An entry only reads the tag.  The process that runs the request removes it, and adds its own.
"""

import os
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable
from functools import partial

from uring.client.errors import InvalidValue
from uring.client.routers.tags import tag_of
from uring.core.recipes.argument_checks import check_text
from uring.integrations.asgi.exchange import STARTS
from uring.integrations.asgi.headers import NAME, cookie_values, header_values
from uring.integrations.asgi.interface import Message, Scope, Send
from uring.integrations.asgi.key_sources import InvalidKey

type Header = tuple[bytes, bytes]
_DIRECTIVE = re.compile(rb'(?:[^,"]|"[^"]*")+')
_FOR_SHARED_CACHES = (b"public", b"private", b"s-maxage")


class Carrier(ABC):
    @abstractmethod
    def read(self, scope: Scope, is_known: Callable[[str], bool]) -> str:
        """Return the key of the request's session, or "".  Raises InvalidKey."""

    @abstractmethod
    def enter(self, prefix: bytes, scope: Scope, send: Send) -> Send:
        """Prepare ``scope`` for the application, and return the application's ``send``.

        That gives the client ``prefix``, which is this process's tag and a dot.
        """


class CookieCarrier(Carrier):
    def __init__(self, name: str, samesite: str = "lax") -> None:
        if samesite not in ("lax", "none"):
            raise InvalidValue(f'samesite must be "lax" or "none", not {samesite!r}')
        self._name = name
        self._start = _check_name("cookie", name, "worker") + b"="
        self._is_lax = samesite == "lax"

    def read(self, scope: Scope, is_known: Callable[[str], bool]) -> str:
        # Another site of the domain can add a cookie of this name, which the router cannot replace.
        # An error would lock that browser out.
        key = ""
        for value in cookie_values(scope, self._name):
            if key and is_known(tag_of(key)):
                break
            key = value
        return key

    def enter(self, prefix: bytes, scope: Scope, send: Send) -> Send:
        if any(value.startswith(prefix.decode()) for value in cookie_values(scope, self._name)):
            return send
        if self._is_lax and _hides_lax_cookies(scope):
            return send  # a new cookie would replace the one that the browser has withheld
        # The random part spreads this process's sessions over the others, once it is gone.
        value = prefix + os.urandom(4).hex().encode()
        cookie = self._start + value + b"; Path=/; HttpOnly; " + self._site_attributes(scope)
        return _editing_headers(send, partial(_set_cookie, cookie))

    def _site_attributes(self, scope: Scope) -> bytes:
        if not self._is_lax:
            return b"SameSite=None; Secure; Partitioned"
        is_secure = scope.get("scheme") in ("https", "wss")
        return b"SameSite=Lax; Secure" if is_secure else b"SameSite=Lax"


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

    def enter(self, prefix: bytes, scope: Scope, send: Send) -> Send:
        scope["headers"] = [
            (name, _without_tag(value) if name.lower() == self._name else value)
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


def _hides_lax_cookies(scope: Scope) -> bool:
    """Return whether another site has made the request, other than by a top-level GET."""
    if b"cross-site" not in header_values(scope, b"sec-fetch-site"):
        return False
    is_top_level = b"document" in header_values(scope, b"sec-fetch-dest")
    return not (is_top_level and scope.get("method") == "GET")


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
