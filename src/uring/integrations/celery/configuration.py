"""Reads Celery's ``uring_*`` settings, and raises ImproperlyConfigured if they are invalid."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, NamedTuple

from celery import Celery
from celery.exceptions import ImproperlyConfigured

from uring.client.internal import context_of
from uring.client.sync import Client
from uring.core.recipes.argument_checks import TTL_SECONDS, check_text, check_ttl
from uring.integrations.celery.django_project import django_settings
from uring.integrations.instrumentation import follow_instrumented_clients

_CLIENT_SETTINGS = ("endpoints", "token", "ca", "cert", "key")


class Configuration(NamedTuple):
    prefix: str
    ttl: float
    client: Client
    is_shared: bool
    """Whether ``client`` is the Django project's shared client, which beat must not close."""


def configure(app: Celery[Any]) -> Configuration:
    prefix = read_prefix(app)
    ttl = read_ttl(app)
    given = _client_settings(app)
    shared = None
    if hasattr(django_settings(), "URING"):
        from uring.integrations.django import client
        from uring.integrations.django.configuration import prefixed

        prefix = prefixed(prefix)
        shared = None if given else client
    with _checked():
        own = shared or _client(**given)
    if shared is None:
        follow_instrumented_clients(context_of(own))
    return Configuration(prefix, ttl, own, shared is not None)


def read_prefix(app: Celery[Any]) -> str:
    """Return the ``uring_prefix`` setting, without adding the Django project's ``PREFIX``."""
    default = "celery/" if app.main in (None, "__main__") else f"celery/{app.main}/"
    with _checked():
        prefix = check_text("uring_prefix", _setting(app, "prefix", default))
        if not prefix or not prefix.isprintable():
            raise ValueError(
                f"uring_prefix must be a string such as 'celery/shop/', not {prefix!r}"
            )
    return prefix


def read_ttl(app: Celery[Any]) -> float:
    with _checked():
        return check_ttl(_setting(app, "ttl", TTL_SECONDS))


def can_use_django_client(app: Celery[Any], own: Client) -> bool:
    """Return whether Django's client uses the same cluster and credentials as ``own``."""
    if django_settings() is None:
        return False
    if not _client_settings(app):
        return True
    from uring.integrations.django.configuration import client_configuration

    clients = context_of(own).own, client_configuration()
    return (
        len({(frozenset(it.endpoints), it.etcd, it.token, it.certificate) for it in clients}) == 1
    )


def _client_settings(app: Celery[Any]) -> dict[str, Any]:
    return {name: it for name in _CLIENT_SETTINGS if (it := _setting(app, name)) is not None}


def _setting(app: Celery[Any], name: str, default: Any = None) -> Any:
    value = app.conf.get(f"uring_{name}")
    return default if value is None else value


@contextmanager
def _checked() -> Iterator[None]:
    try:
        yield
    except (ValueError, TypeError, OSError) as error:
        raise ImproperlyConfigured(f"a uring_* setting or URING_* variable: {error}") from None


def _client(endpoints: Any = None, **options: Any) -> Client:
    if endpoints is None:
        return Client(**options)
    if not endpoints or not isinstance(endpoints, str | list | tuple):
        raise ValueError("uring_endpoints must be a list such as ['10.0.0.1:8080']")
    each = [endpoints] if isinstance(endpoints, str) else endpoints
    return Client(*each, **options).follow_test_node()
