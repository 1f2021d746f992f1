"""Checks the options of a router."""

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from typing import Any

from attrs import frozen

from uring.client.configuration import Configuration
from uring.client.errors import InvalidValue
from uring.client.routers.descriptors import DescriptorCounter, Usage
from uring.client.workers.port_options import PortOptions, Terms, check_port_options
from uring.core.recipes.argument_checks import (
    TTL_SECONDS_MAX,
    check_number,
    check_seconds,
    check_text,
)
from uring.core.recipes.routers import KEYS_MAX, name_problem

type Lifespan = Callable[[Any], AbstractAsyncContextManager[Any]]
"""The application's function that takes a ``LiveKey``, and returns that key's context manager."""
TIMEOUT_SECONDS_MIN = 0.01
SUCCESSOR_SECONDS = 30
_TERMS = Terms("forwarding", "requests", "cert_key", "docs/guides/router.md#containers-and-tls")


@frozen
class KeyOptions:
    lifespan: Lifespan | None
    idle: float
    timeout: float
    shutdown_timeout: float
    max_keys: int
    # The simulator passes None, to be deterministic.
    count_descriptors: Callable[[], Usage] | None = None
    """Returns the process's open file descriptors and their limit.  None turns that check off."""
    keeps_idle_keys: bool = False
    """Whether accepted keys stay live however long they are idle, as nothing saves their state."""
    successor_timeout: float = SUCCESSOR_SECONDS
    """How long a drain goes on without a successor, as when the whole service is stopping."""


def check_router_name(name: str) -> str:
    if problem := name_problem(check_text("the name of a router", name)):
        raise InvalidValue(problem)
    return name


def check_key_options(
    lifespan: Lifespan | None,
    *,
    idle: Any,
    timeout: Any,
    shutdown_timeout: Any,
    max_keys: Any,
    successor_timeout: Any = SUCCESSOR_SECONDS,
) -> KeyOptions:
    return KeyOptions(
        lifespan,
        check_seconds("idle", idle),
        check_seconds("timeout", timeout, TIMEOUT_SECONDS_MIN, TTL_SECONDS_MAX),
        check_seconds("shutdown_timeout", shutdown_timeout, 0, TTL_SECONDS_MAX),
        check_number("max_keys", max_keys, 1, KEYS_MAX),
        DescriptorCounter(),
        successor_timeout=check_seconds("successor_timeout", successor_timeout, 0, TTL_SECONDS_MAX),
    )


def check_forwarding_port(
    configuration: Configuration,
    *,
    listen: Any,
    advertise: Any,
    cert: Any,
    cert_key: Any,
    plaintext: Any,
) -> PortOptions:
    """Validate the options of the port on which a worker accepts forwarded requests."""
    if advertise is not None:
        advertise = _with_port(check_text("advertise", advertise))
    return check_port_options(
        configuration,
        _TERMS,
        listen=(advertise or "127.0.0.1:0") if listen is None else listen,
        advertise=advertise,
        cert=cert,
        key=cert_key,
        plaintext=plaintext,
    )


def _with_port(address: str) -> str:
    if address.count(":") > 1 and not address.startswith("["):
        return f"[{address}]:0"
    return address if ":" in address and not address.endswith("]") else f"{address}:0"
