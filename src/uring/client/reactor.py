"""Helpers for Twisted's reactor: monotonic time, cancellation, and names with several addresses."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any, TypeVar

from attrs import define
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import (
    IHostnameResolver,
    IReactorCore,
    IReactorPluggableNameResolver,
)
from zope.interface import implementer

from uring.client.runtime.base import monotonic

T = TypeVar("T")


def monotonic_clock(reactor: Any) -> Callable[[], float]:
    """Return a function that reads a monotonic clock, which also counts while the machine sleeps.

    Twisted's ``reactor.seconds`` is the wall clock, which can be set back.
    """
    if not IReactorCore.providedBy(reactor):  # a test's Clock
        return reactor.seconds  # type: ignore[no-any-return]
    return monotonic


def cancellable(inner: Deferred[T]) -> Deferred[T]:
    """Return a Deferred that fires as ``inner`` does, and fails with CancelledError if cancelled.

    Twisted reports a cancelled name resolution as DNSLookupError, a cancelled connection as
    ConnectingCancelledError, and a cancelled request as ResponseFailed.  The client would take them
    for failures of the network, and try again although nobody waits for the result.
    """

    def cancel(outer: Deferred[T]) -> None:
        outer.errback(CancelledError())
        inner.cancel()

    def fired(result: Any) -> None:
        if not outer.called:
            outer.callback(result)

    outer: Deferred[T] = Deferred(cancel)
    inner.addBoth(fired)
    return outer


@implementer(IReactorPluggableNameResolver, IHostnameResolver)
@define(slots=False)
class AddressRotation:
    """A reactor whose connections can begin with another address of a name.

    Twisted tries the next address only if it cannot connect to the first one, but a node that
    accepts connections may still be unable to serve.
    """

    _reactor: Any
    first: int = 0
    """The address of each name to begin with."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._reactor, name)

    nameResolver = property(lambda self: self)

    def resolveHostName(self, resolutionReceiver: Any, *args: Any, **options: Any) -> Any:
        addresses: list[Any] = []

        def complete() -> None:
            first = self.first % len(addresses) if addresses else 0
            for address in addresses[first:] + addresses[:first]:
                resolutionReceiver.addressResolved(address)
            resolutionReceiver.resolutionComplete()

        receiver = SimpleNamespace(
            resolutionBegan=resolutionReceiver.resolutionBegan,
            addressResolved=addresses.append,
            resolutionComplete=complete,
        )
        return self._reactor.nameResolver.resolveHostName(receiver, *args, **options)
