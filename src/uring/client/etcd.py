"""The way to data in etcd: an engine in the client's own event loop takes the place of nodes."""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from uring.client.configuration import Configuration
    from uring.client.runtime.base import Runtime
    from uring.client.witness import Witness


class EtcdNetwork(Protocol):
    """A :class:`uring.client.network.Network` that leads to the engine, for one event loop."""

    endpoint: str
    """A member of etcd, as a name in messages."""
    witness: Witness
    """It talks to etcd."""

    def start_keepers(self) -> None:
        """Take part in assigning partitions, as no node does it."""


def load_engine(runtime: Runtime, given: Configuration) -> Callable[[], EtcdNetwork]:
    """Return what makes the network of each loop.

    Raises ValueError for an unusable address, and ImportError without the whole package.
    """
    try:
        # That package builds on this one, and the wheel of the client does not have it.
        direct = import_module("uring.etcd_engine.direct")
    except ModuleNotFoundError as error:
        raise ImportError(
            "an etcd:// address needs the whole package uring, and only the client is "
            "installed; install uring from its repository or its wheel, or use nodes that "
            "store their data in etcd (twistd uring --engine etcd://...)"
        ) from error
    return direct.prepare(runtime, given)  # type: ignore[no-any-return]
