"""Coroutine wrappers for the engine's callback-based commands and queries."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from twisted.internet.defer import Deferred

from uring.core.engine.callbacks import IsWanted, always
from uring.core.engine.interface import Engine
from uring.core.keyspace.commands import Command, Query, Range, RangeResult, Refused, Txn, TxnResult
from uring.errors import Conflict, OutcomeUnknown, Overloaded, Unavailable, UringError, error_class

ATTEMPTS = 20


async def write(engine: Engine, *commands: Command) -> Sequence[Any]:
    """Submit ``commands`` and return their results, or raise the first error."""
    answers: Deferred[Sequence[Any]] = Deferred()
    engine.submit(commands, partial(_answer, answers))
    return await answers


async def read(
    engine: Engine, *queries: Query, stale: bool = False, is_wanted: IsWanted = always
) -> Sequence[Any]:
    """Run ``queries`` at a single revision, and return their results or raise the first error."""
    answers: Deferred[Sequence[Any]] = Deferred()
    engine.query(queries, partial(_answer, answers), stale, None, is_wanted)
    return await answers


async def compute[T](
    engine: Engine, work: Callable[[], T], is_large: bool, is_plan: bool = False
) -> T:
    """Call ``work`` and return its result.  Use a thread if ``is_large`` is true."""
    return await engine.compute(work, is_plan) if is_large else work()


async def update(
    engine: Engine, query: Range, change: Callable[[RangeResult], Txn]
) -> tuple[Txn, TxnResult]:
    """Read a range, pass the result to ``change``, and commit the transaction that it returns.

    The transaction must compare everything that it depends on.  If the comparisons fail because of
    a concurrent write, the update is retried.  Return the committed transaction and its result.
    """
    for _ in range(ATTEMPTS):
        (found,) = await read(engine, query)
        txn = change(found)
        (result,) = await write(engine, txn)
        if result.succeeded:
            return txn, result
    raise Overloaded("these keys are changing too often; try again later")


def _answer(answers: Deferred[Sequence[Any]], results: Sequence[Any]) -> None:
    for result in results:
        if isinstance(result, Refused):
            result = (error_class(result.code, Conflict.status) or Conflict)(result.reason)
        if isinstance(result, UringError):
            answers.errback(result)
            return
    answers.callback(results)


async def until_served[T](
    engine: Engine, call: Callable[[], Awaitable[T]], needs_leader: bool = False
) -> T:
    """Return the result of ``call``, retrying it for as long as there is no leader, as etcd does.

    ``call`` must be safe to retry, because a failed attempt may still have taken effect.  If
    ``needs_leader`` is true, or this node is not a cluster member, raise the error instead of
    retrying.
    """
    while True:
        try:
            return await call()
        except Unavailable, OutcomeUnknown:
            if needs_leader or not engine.is_member:
                raise
        await engine.access.next_update()
