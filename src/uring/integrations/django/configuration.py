"""Reads and validates the ``URING`` Django setting."""

import os
from collections.abc import Mapping
from datetime import timedelta
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from uring.client.configuration import Configuration, configure
from uring.core.recipes.argument_checks import check_number
from uring.integrations.sql.fence_table import KEEP_DAYS

_SDKS = ("sentry", "opentelemetry")
_TYPES: dict[str, tuple[tuple[type, ...], str]] = {
    "ENDPOINTS": ((str, list, tuple), 'a list such as ["10.0.0.1:8080"]'),
    "TOKEN": ((str,), "a string"),
    **dict.fromkeys(("CA", "CERT", "KEY"), ((str, os.PathLike), "the path of a file")),
    "TIMEOUT": ((int, float, timedelta), "a number of seconds or a timedelta"),
    "KEEP_DAYS": ((int,), "a whole number"),
    "AROUND_JOBS": ((list, tuple), 'a list of dotted paths such as ["shop.tracing.traced"]'),
    "INSTRUMENT": ((list, tuple), 'a list such as ["sentry"]'),
    "PREFIX": ((str,), 'a string such as "staging."'),
}


def read_setting() -> dict[str, Any]:
    given = getattr(settings, "URING", {})
    if not isinstance(given, Mapping):
        raise ImproperlyConfigured('URING must be a dict such as {"ENDPOINTS": ["10.0.0.1:8080"]}')
    for name, value in given.items():
        if name not in _TYPES:
            raise ImproperlyConfigured(
                f"URING has the unknown key {name!r}; use {', '.join(_TYPES)}"
            )
        types, expected = _TYPES[name]
        if value is not None and not isinstance(value, types):
            raise ImproperlyConfigured(f"URING[{name!r}] must be {expected}")
    if given.get("ENDPOINTS") in ("", [], ()):
        raise ImproperlyConfigured("URING['ENDPOINTS'] is empty; name a node, or remove the key")
    if (prefix := given.get("PREFIX")) and ("/" in prefix or not prefix.isprintable()):
        raise ImproperlyConfigured(
            f"URING['PREFIX'] must be printable and have no slash, as in 'staging.', not {prefix!r}"
        )
    for sdk in given.get("INSTRUMENT") or ():
        if sdk not in _SDKS:
            raise ImproperlyConfigured(
                f"URING['INSTRUMENT'] has {sdk!r}; use {' or '.join(map(repr, _SDKS))}"
            )
    return {name: value for name, value in given.items() if value is not None}


def client_configuration() -> Configuration:
    """Return the client's configuration from the ``URING`` setting and the environment.

    ``URING_*`` variables supply missing values.  Raises ImproperlyConfigured if a value is invalid.
    """
    given = read_setting()
    endpoints = given.get("ENDPOINTS", ())
    try:
        return configure(
            [endpoints] if isinstance(endpoints, str) else endpoints,
            timeout=given.get("TIMEOUT"),
            attempt_timeout=None,
            retry=True,
            wait_for_ready=True,
            ca=given.get("CA"),
            token=given.get("TOKEN"),
            cert=given.get("CERT"),
            key=given.get("KEY"),
        )
    except (ValueError, TypeError, OSError) as error:
        raise ImproperlyConfigured(f"URING or a URING_* variable: {error}") from None


def name_prefix() -> str:
    return str(read_setting().get("PREFIX", ""))


def prefixed(name: str) -> str:
    """Add ``URING["PREFIX"]`` to the name of a schedule, timer set or lock."""
    # Leave an empty or non-string name unchanged, so that the client rejects it whether or not this
    # environment has a prefix.
    return name_prefix() + name if name and isinstance(name, str) else name


def keep_days() -> int:
    """Return ``URING["KEEP_DAYS"]``, the age in days at which fence rows are deleted.

    Raises ImproperlyConfigured if the value is invalid.
    """
    try:
        return check_number("KEEP_DAYS", read_setting().get("KEEP_DAYS", KEEP_DAYS), 1, 36_500)
    except (ValueError, TypeError) as error:
        raise ImproperlyConfigured(f"URING: {error}") from None
