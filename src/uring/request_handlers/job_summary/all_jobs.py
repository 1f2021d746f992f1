"""Requests that are answered from the summary of all jobs, as far as the token may see it."""

import time
from typing import Any

from attrs import asdict
from msgspec import UNSET, UnsetType

from uring.core.auth.permissions import READ
from uring.core.engine.interface import Engine
from uring.errors import Forbidden, Unavailable, UringError
from uring.request_handlers.arguments import Arguments
from uring.request_handlers.auth.authorization import Guard
from uring.request_handlers.job_summary.passes import JobPasses
from uring.request_handlers.job_summary.summary import JobKind, Summary, may_cover_a_set

LIST_WAIT_SECONDS = 60.0
"""How long GET /timers and GET /assignments wait for a pass."""

_COUNTING = "the jobs are still being counted"
_PENDING = Summary.missing("pending", _COUNTING)


class GetJobs(Arguments, frozen=True):
    kind: JobKind | UnsetType = UNSET
    fresh: bool = False
    """Whether to accept only a pass that began after this request."""
    since: float | UnsetType = UNSET
    """To continue a ``fresh`` request that got no summary: the ``asked`` field of its response."""

    async def run(self, engine: Engine, passes: JobPasses, is_stale: bool) -> dict[str, Any]:
        if self.kind in ("timers", "assignments"):
            _require_a_set(engine, self.kind)
        since = None if self.since is UNSET else self.since
        asked = time.time() if since is None else since
        if self.fresh or since is not None:
            found = await passes.fresh(is_stale, since=since)
        else:
            if not is_stale:
                await engine.catch_up()
            found = await passes.recent()
        summary = found or _PENDING
        summary = (summary if self.kind is UNSET else summary.only(self.kind)).within(
            token_prefixes(engine)
        )
        left_out = [asdict(each) for each in summary.left_out]
        reply: dict[str, Any] = {"age": summary.age, "asked": asked, "left_out": left_out}
        return reply | dict(summary.jobs)


async def list_sets(engine: Engine, passes: JobPasses, kind: JobKind, is_stale: bool) -> Summary:
    """Return a summary of one kind.  Only a stale read may get that of an earlier pass."""
    _require_a_set(engine, kind)
    found = await passes.recent() if is_stale else None
    found = found or await passes.fresh(is_stale, LIST_WAIT_SECONDS)
    if found is None:
        raise Unavailable(f"{_COUNTING}; GET /jobs can wait for longer")
    return found.only(kind).within(token_prefixes(engine))


async def summary_for_metrics(engine: Engine, passes: JobPasses) -> Summary | None:
    """Return the summary to export, or None if that is another node's task.

    Only the leader and gateways (servers that run with --engine) export it, so that each job has
    one series.  A failure becomes an omission, because the node's other metrics are still needed.
    """
    status = engine.status()
    if status["role"] not in ("Leader", "Gateway"):
        return None
    if status["unavailable"]:
        return Summary.missing(Unavailable.code, str(status["unavailable"]), passes.kinds)
    try:
        found = await passes.recent() or Summary.missing("pending", _COUNTING, passes.kinds)
    except UringError as error:
        found = Summary.missing(error.code, str(error), passes.kinds)
    return found.within(token_prefixes(engine))


def _require_a_set(engine: Engine, kind: JobKind) -> None:
    """Raise Forbidden rather than answer with a list that could never contain anything."""
    if not may_cover_a_set(token_prefixes(engine), kind):
        raise Forbidden(f"this token's prefixes cover no whole set of {kind}")


def token_prefixes(engine: Engine) -> tuple[str, ...]:
    """Return the token's prefixes.  Call this after waiting, in case the token has been removed."""
    engine.require(READ)
    token = engine.token if isinstance(engine, Guard) and engine.access.required else None
    return tuple(token.prefixes) if token else ()
