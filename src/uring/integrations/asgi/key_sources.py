"""Reads a key from a request's query, headers or cookies, as Starlette and Django do.

The application reads the value again.  If it found another one, it would change that key's state in
the wrong process.  So a request that frameworks read differently is refused.
"""

from http.cookies import SimpleCookie
from urllib.parse import unquote_plus

from uring.client.errors import InvalidValue
from uring.integrations.asgi.headers import cookie_values, header_values
from uring.integrations.asgi.interface import Scope

_decode_cookie = SimpleCookie().value_decode


class InvalidKey(InvalidValue):
    """The router answers 400."""


def read_parameter(name: str, scope: Scope) -> str | None:
    values = set()
    for field in scope.get("query_string", b"").split(b"&"):
        each, _, value = field.partition(b"=")
        if unquote_plus(each.decode("latin-1")) == name:
            try:
                values.add(unquote_plus(value.decode("ascii"), errors="strict"))
            except UnicodeError:
                raise InvalidKey(f"the parameter {name!r} must be percent-encoded UTF-8") from None
    return _only_value(values, "parameter", name)


def read_header(name: str, scope: Scope) -> str | None:
    """WSGI adapters and older versions of Django also take ``X_Tenant`` for ``X-Tenant``."""
    exact = name.lower().encode()
    hyphenated = exact.replace(b"_", b"-")
    values = {
        value.strip(b" \t").decode("latin-1")
        for each, value in scope["headers"]
        if each.lower().replace(b"_", b"-") == hyphenated
    }
    if values and not header_values(scope, exact):
        raise InvalidKey(f"the header must be spelled {name!r}")
    return _only_value(values, "header", name)


def read_cookie(name: str, scope: Scope) -> str | None:
    """An empty cookie counts as missing, because that is how applications clear one."""
    values = set()
    for value in cookie_values(scope, name):
        if value.startswith('"') and not value.endswith('"', 1):
            raise InvalidKey(f"the cookie {name!r} has no closing quote")
        values.add(_decode_cookie(value)[0])
    return _only_value(values, "cookie", name) or None


def _only_value(values: set[str], kind: str, name: str) -> str | None:
    if len(values) > 1:
        raise InvalidKey(f"the {kind} {name!r} has several different values; send only one")
    return next(iter(values), None)
