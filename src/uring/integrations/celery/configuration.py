"""The settings ``uring_*`` of a Celery application."""

from __future__ import annotations

from typing import Any, NamedTuple

from celery import Celery
from celery.exceptions import ImproperlyConfigured

from uring.client.arguments import TTL_SECONDS, check_text, check_ttl
from uring.client.sync import Client
from uring.integrations.celery.django_project import django_settings

_CLIENT_SETTINGS = ("endpoints", "token", "ca", "cert", "key")


class Configuration(NamedTuple):
    prefix: str
    ttl: float
    client: Client
    is_shared: bool
    """Whether the client is that of the Django project, which must stay open."""


def configure(app: Celery[Any]) -> Configuration:
    """Read the settings, without connecting.  Raises ImproperlyConfigured."""
    given = {
        name: value
        for name in ("prefix", "ttl", *_CLIENT_SETTINGS)
        if (value := app.conf.get(f"uring_{name}")) is not None
    }
    default = "celery/" if app.main in (None, "__main__") else f"celery/{app.main}/"
    try:
        prefix = check_text("uring_prefix", given.pop("prefix", default))
        if not prefix or not prefix.isprintable():
            raise ValueError(f"uring_prefix must be a text such as 'celery/shop/', not {prefix!r}")
        ttl = check_ttl(given.pop("ttl", TTL_SECONDS))
        shared = None
        if hasattr(django_settings(), "URING"):
            from uring.integrations.django import client
            from uring.integrations.django.configuration import prefixed

            prefix, shared = prefixed(prefix), None if given else client
        return Configuration(prefix, ttl, shared or _client(**given), shared is not None)
    except (ValueError, TypeError, OSError) as error:
        raise ImproperlyConfigured(f"a setting uring_*, or a variable URING_*: {error}") from None


def _client(endpoints: Any = None, **options: Any) -> Client:
    if endpoints is None:
        return Client(**options)
    if not endpoints or not isinstance(endpoints, str | list | tuple):
        raise ValueError("uring_endpoints must be a list such as ['10.0.0.1:8080']")
    each = [endpoints] if isinstance(endpoints, str) else endpoints
    return Client(*each, **options).follow_test_node()
