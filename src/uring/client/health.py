"""The problems that a client has noticed, for readiness and liveness probes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from attrs import frozen

from uring.client.jobs.lifecycle import Service
from uring.client.jobs.session import JobSession
from uring.client.problems import reported_problems

if TYPE_CHECKING:
    from uring.client.context import Context, LoopState

OUTAGE_SECONDS = 30
"""How long the health check reports a failed call as a problem.

The problem must expire by itself.  A process that is not ready receives no traffic, so it might
never make the successful call that would clear the problem.
"""


@frozen
class Health:
    """The result of :meth:`uring.client.Client.health`, which is truthy if there are no problems.

    :ivar problems: A one-sentence description of each problem.
    """

    problems: list[str]

    @property
    def ok(self) -> bool:
        """Whether the client has noticed no problems."""
        return not self.problems

    def __bool__(self) -> bool:
        return self.ok


def check_health(context: Context) -> Health:
    now = context.runtime.seconds()
    return Health(list(dict.fromkeys(it for each in context.states for it in _problems(each, now))))


def worker_health(context: Context, health: Callable[[], Health]) -> Health:
    """Return ``health()``, but also report a problem if no node has ever responded.

    Otherwise, a rolling update could replace healthy processes with processes that cannot connect.
    """
    found = health()
    if found and not any(each.transport.has_reached_cluster for each in context.states):
        return Health(["the worker has not reached the cluster yet"])
    return found


def _problems(state: LoopState, now: float) -> Iterator[str]:
    if (outage := state.transport.outage) and now < outage[0] + OUTAGE_SECONDS:
        yield f"no node is responding: {outage[1]}"
    for title, error in list(state.failures.items()):
        yield f"the worker for {title} has stopped: {error}"
    yield from reported_problems(state)
    for each in list(state.workers):
        if isinstance(each, Service) and each._is_blocked:
            yield f"the worker for {each._title} is waiting for jobs that ignore their time limit"
    for session in list(state.resources):
        if isinstance(session, JobSession) and session.error is None and session.clock.ahead:
            yield f"this machine's clock is {session.clock.ahead} s ahead of the cluster's"
