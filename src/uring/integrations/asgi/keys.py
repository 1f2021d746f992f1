"""Finds the key of a request."""

import inspect
import re
import sys
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from uuid import UUID

from uring.client.errors import InvalidType, InvalidValue
from uring.client.routers.secret_keys import SecretKey
from uring.core.recipes.routers import key_problem
from uring.integrations.asgi.headers import NAME
from uring.integrations.asgi.interface import Scope
from uring.integrations.asgi.key_sources import InvalidKey, read_cookie, read_header, read_parameter

type KeyFunction = Callable[[Scope], str | None]

_KEY = r"\{key(?::(?P<converter>str|int|uuid|slug))?\}"
_PATH = re.compile(rf"(?P<before>(?:/[^/{{}}]+)*/){_KEY}(?P<after>(?:/[^/{{}}]+)*)/?")
_SOURCES = (
    (re.compile(rf"\?(?P<name>[\w.~:@$\[\]-]+)={_KEY}", re.ASCII), read_parameter),
    (re.compile(rf"(?i:cookie): *(?P<name>{NAME.pattern})={_KEY}"), read_cookie),
    (re.compile(rf"(?!(?i:cookie):)(?P<name>{NAME.pattern}): *{_KEY}"), read_header),
)
_EXAMPLES = '"/chats/{key}", "?room={key}", "X-Tenant: {key}" or "Cookie: cart={key}"'
_CREDENTIAL_HEADERS = ("authorization", "proxy-authorization")
_LEAVES_FOLDER = re.compile(r"(?:\A|/)\.\.?(?:/|\Z)|\A/|[\\\0]")
_SLUG = re.compile(r"[a-z0-9_-]{1,100}")
_INTEGER = re.compile(r"\s*([+-]?[0-9]+)(?:\.0+)?\s*")
_INNER = ("app", "application", "inner", "other_asgi_app")
"""The attributes in which middleware keeps the application that it wraps."""
_DEPTH_MAX = 50
"""A proxy or a mock can have an endless chain of them."""


def _as_int(text: str) -> str:
    found = _INTEGER.fullmatch(text)
    if found is None:
        raise InvalidKey("the key must be an integer")
    return str(int(found[1]))


def _as_uuid(text: str) -> str:
    try:
        return str(UUID(text))
    except ValueError:
        raise InvalidKey("the key must be a UUID") from None


def _as_slug(text: str) -> str:
    if not _SLUG.fullmatch(text):
        raise InvalidKey("the key must have 1 to 100 lowercase ASCII letters, digits, '-' or '_'")
    return text


def _as_file_name(text: str) -> str:
    if "/" in text:
        raise InvalidKey(
            "the key must not contain a slash, unless the router's pattern has {key:str}"
        )
    return text


_NORMALIZERS = {"int": _as_int, "uuid": _as_uuid, "slug": _as_slug}


def route_path(scope: Scope, own_roots: tuple[str, ...] = ()) -> str:
    """Return the path without ``root_path``.  Only some servers include that in the path."""
    path: str = scope["path"]
    for root in (*own_roots, scope.get("root_path")):
        if root and path.startswith(root) and path[len(root) : len(root) + 1] in ("", "/"):
            return path[len(root) :]
    return path


def _find_first(finders: Sequence[KeyFunction], scope: Scope) -> str | None:
    for find in finders:
        if (key := find(scope)) is not None:
            return key
    return None


class KeyExtractor:
    """The ``key`` option of a router.

    :param has_folders: Whether the application has a folder, to whose path it will join the key.
    """

    def __init__(self, key: str | Sequence[str] | KeyFunction, has_folders: bool = False) -> None:
        self.is_secret = False
        """Whether a pattern reads a credential.  Any other pattern can name the same key."""
        self.roots: tuple[str, ...] = ()
        """The application's own settings, which replace the server's ``root_path``."""
        self._normalize: Callable[[str], str] | None = None
        self._has_folders = has_folders
        self._default_normalizer = _as_file_name if has_folders else None
        self._cookies: list[str] = []
        patterns = key if isinstance(key, list | tuple) else [key]
        if inspect.iscoroutinefunction(key):
            raise InvalidType("key must be an ordinary function, not `async def`")
        self._find: KeyFunction = key if callable(key) else self._parse_all(patterns)

    def _parse_all(self, patterns: Sequence[object]) -> KeyFunction:
        if not patterns:
            raise InvalidValue(f"key needs at least one pattern, such as {_EXAMPLES}")
        parsed = [self._parse(each) for each in patterns]
        normalizers = {
            _NORMALIZERS.get(converter) if converter else self._default_normalizer
            for _, converter in parsed
        }
        if len(normalizers) > 1:
            raise InvalidValue(
                f"all patterns of key must use the same converter, such as {{key:int}}: {patterns}"
            )
        self._normalize = normalizers.pop()
        finders = [find for find, _ in parsed]
        return finders[0] if len(finders) == 1 else partial(_find_first, finders)

    def _parse(self, pattern: object) -> tuple[KeyFunction, str]:
        """Return the function that finds a pattern's key, and the name of its converter."""
        if not isinstance(pattern, str):
            raise InvalidType(
                'key must be a pattern such as "/chats/{key}", a list of patterns, or a single '
                f"function: {pattern!r}"
            )
        if found := _PATH.fullmatch(pattern):
            return self._path_finder(found["before"], found["after"]), found["converter"]
        for syntax, read in _SOURCES:
            if found := syntax.fullmatch(pattern):
                if read is read_cookie:
                    self._cookies.append(found["name"])
                    self.is_secret = True
                elif read is read_header and found["name"].lower() in _CREDENTIAL_HEADERS:
                    self.is_secret = True
                return partial(read, found["name"]), found["converter"]
        raise InvalidValue(
            f"{pattern!r} is not a valid key; it must be one of four kinds, with exactly one "
            "{key}, {key:int}, {key:uuid}, {key:slug} or {key:str} as a whole segment or value, "
            f"and no other placeholder: {_EXAMPLES}; for anything else, pass a function"
        )

    def _path_finder(self, before: str, after: str) -> KeyFunction:
        # The path of the collection itself, such as "/chats/", has no key.
        match = re.compile(rf"{re.escape(before)}(?!\Z)([^/]*){re.escape(after)}(?:/|$)").match

        def find(scope: Scope) -> str | None:
            has_root = self.roots or scope.get("root_path")
            found = match(route_path(scope, self.roots) if has_root else scope["path"])
            return None if found is None else found[1]

        return find

    def of(self, scope: Scope) -> str | None:
        """Return the request's key, if it has one.  Raises InvalidKey."""
        key = self._find(scope)
        try:
            return None if key is None else self.check(key)
        except InvalidKey as error:
            # A browser sends its cookie to every path, and its user cannot see that.
            for name in self._cookies:
                if read_cookie(name, scope) == key:
                    raise InvalidKey(f"{error}; delete the cookie {name!r}") from None
            raise

    def check(self, key: str) -> str:
        """Return the normal form of ``key``, concealed if it is secret.  Raises InvalidKey."""
        if problem := key_problem(key):
            raise InvalidKey(problem)
        key = str.__str__(key)
        if self._has_folders and _LEAVES_FOLDER.search(key):
            raise InvalidKey(
                "the key must not start with a slash, contain a backslash or NUL, or have the "
                "segment '.' or '..'"
            )
        return self.conceal(key if self._normalize is None else self._normalize(key))

    def conceal(self, key: str) -> str:
        return SecretKey(key) if self.is_secret else key


def nested_apps(app: object) -> Iterator[object]:
    """Yield ``app``, and the applications that it wraps if it is middleware."""
    for _ in range(_DEPTH_MAX):
        yield app
        app = next(filter(callable, (getattr(app, name, None) for name in _INNER)), None)
        if app is None:
            return


def root_paths(app: object, lifespan: Scope) -> tuple[str, ...]:
    """Return FastAPI's ``root_path`` and Django's ``FORCE_SCRIPT_NAME``, if they are set.

    FastAPI writes its setting to each scope, so ``lifespan`` shows it behind any middleware that
    does not copy the scope.
    """
    found = [lifespan.get("root_path")]
    found += [getattr(each, "root_path", None) for each in nested_apps(app)]
    settings = getattr(sys.modules.get("django.conf"), "settings", None)
    if settings is not None and settings.configured:
        found.append(settings.FORCE_SCRIPT_NAME)
    roots = (each.rstrip("/") for each in found if isinstance(each, str))
    return tuple(dict.fromkeys(filter(None, roots)))
