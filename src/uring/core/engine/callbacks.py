"""Types and helpers for the callbacks that receive the results of engine requests."""

from collections.abc import Callable, Sequence
from typing import Any

from twisted.logger import Logger

from uring.core.keyspace.commands import Command, OpResult, Refused
from uring.errors import UringError

type Done = Callable[[Sequence[Any]], None]
"""A callback that is called exactly once, with one result for each command or query, in order.  A
result may be a :class:`~uring.errors.UringError`."""

type Check = Callable[[Sequence[Any]], Sequence[UringError | None]]
"""A function that authorizes commands or queries against the current tokens, and returns an error
or None for each.  The engine calls it if the tokens change while a request is in flight."""

type IsWanted = Callable[[], bool]
"""A function that returns whether a read's client still waits.  It is called from any thread."""


def always() -> bool:
    return True


class Retryable(list[Command]):
    """Commands that a client can safely retry on another node, even without an idempotency key."""


_log = Logger(namespace="uring.requests")


class Forgotten(Refused, frozen=True):
    """The result of a retried put whose first attempt succeeded, if etcd lost the old value.

    The key's old value cannot be read once etcd has compacted it.  If the client asked for that
    value, it gets OutcomeUnknown.  Otherwise the reply is built from ``result``.
    """

    result: OpResult
    """The result without old values, as if the keys had not existed before."""


def call_back(done: Callable[..., None], *answer: Any) -> None:
    """Call ``done`` and log any exception, so that a failing callback cannot stop the node."""
    try:
        done(*answer)
    except Exception:
        _log.failure("a request callback raised an exception")


def with_refusals(problems: Sequence[UringError | None], done: Done) -> Done:
    """Wrap ``done`` for a batch from which the rejected requests have been removed.

    ``problems`` has an error or None for each original request.  The returned callback takes the
    results of the accepted requests, merges the errors back in, and calls ``done`` with the full
    list.
    """

    def merge(answers: Sequence[Any]) -> None:
        rest = iter(answers)
        done([problem or next(rest) for problem in problems])

    return merge


def one_by_one[T](
    ask: Callable[[Sequence[T], Done], None], requests: Sequence[T], done: Done
) -> None:
    """Call ``ask`` separately for each request, then call ``done`` with all results in order."""
    answers: list[Any] = [None] * len(requests)
    left = len(requests)

    def slot(place: int) -> Done:
        def put(answer: Sequence[Any]) -> None:
            nonlocal left
            answers[place] = answer[0]
            left -= 1
            if not left:
                done(answers)

        return put

    for place, request in enumerate(requests):
        ask((request,), slot(place))
