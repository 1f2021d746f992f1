"""Callbacks of requests: each is called once, with a list of answers."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, TypeAlias, TypeVar

from twisted.logger import Logger

from uring.core.keyspace.commands import Command, OpResult, Refused
from uring.errors import UringError

T = TypeVar("T")

Done: TypeAlias = Callable[[Sequence[Any]], None]
"""Is called exactly once, with one answer per command or query, in their order.  An answer may be a
:class:`~uring.errors.UringError`."""

Check: TypeAlias = Callable[[Sequence[Any]], Sequence[UringError | None]]
"""Returns for each command or query why the present tokens forbid it, or None if they allow it.
The engine calls it if the tokens change before a request is answered."""


class Retryable(list[Command]):
    """Commands that their client can send again to another node, without an idempotency key."""


_log = Logger(namespace="uring.requests")


class Forgotten(Refused, frozen=True):
    """The answer to repeated puts whose previous values etcd has compacted in the meantime.

    It is the error OutcomeUnknown, but for requests whose reply needs no more than ``result``.
    """

    result: OpResult
    """As if the keys had not existed before."""


def call_back(done: Callable[..., None], *answer: Any) -> None:
    """Call ``done``, and log any exception: it ends that request, and never the node."""
    try:
        done(*answer)
    except Exception:
        _log.failure("the callback of a request failed")


def with_refusals(problems: Sequence[UringError | None], done: Done) -> Done:
    """Return a callback for the answers to all requests without a problem.

    ``done`` gets one answer per request: its problem, or else the next answer.
    """

    def merge(answers: Sequence[Any]) -> None:
        rest = iter(answers)
        done([problem or next(rest) for problem in problems])

    return merge


def one_by_one(ask: Callable[[Sequence[T], Done], None], requests: Sequence[T], done: Done) -> None:
    """Pass each request to ``ask`` in a list of its own; ``done`` gets all answers at the end."""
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
