"""The problems that a client has noticed, for readiness and liveness probes."""

from collections.abc import Callable, Iterable, Iterator
from typing import Self, cast, get_args

from attrs import evolve, field, frozen

from uring.client.context import Context, LoopState
from uring.client.jobs.lifecycle import Service
from uring.client.jobs.session import JobSession
from uring.client.problems import current_reports
from uring.client.watches.recipe_watch import RecipeWatch
from uring.core.recipes.problems import ProblemKind

OUTAGE_SECONDS = 30
"""How long the health check reports a failed call as a problem.

The problem must expire by itself.  A process that is not ready receives no traffic, so it might
never make the successful call that would clear the problem.
"""


class HealthProblem(str):
    """A string that describes a problem in one sentence.

    :ivar kind: What is at fault.  ``"cluster"`` means that no node answers, or that the cluster
        refuses a worker.  ``"database"`` means that the database cannot be reached or written.
        ``"outbox"`` means that committed changes are not reaching the cluster.  ``"worker"`` means
        that a worker has stopped or is full, or that its work hangs or keeps restarting.
        ``"clock"`` means that this machine's clock is ahead.  ``"divergence"``, which is always a
        notice, means that the cluster or the database has lost recent changes.
    """

    kind: ProblemKind

    def __new__(cls, text: str, kind: ProblemKind) -> Self:
        if kind not in (kinds := get_args(ProblemKind)):
            raise ValueError(f"kind must be one of {', '.join(kinds)}, not {kind!r}")
        problem = super().__new__(cls, text)
        problem.kind = kind
        return problem

    def __reduce__(self) -> tuple[type[Self], tuple[str, ProblemKind]]:
        return type(self), (str(self), self.kind)


def _with_kinds(texts: Iterable[str]) -> list[HealthProblem]:
    return [it if isinstance(it, HealthProblem) else HealthProblem(it, "worker") for it in texts]


@frozen
class Health:
    """The result of :meth:`uring.client.Client.health`, which is truthy if there are no problems.

    :ivar problems: A :class:`HealthProblem` for each problem.  Plain text gets the kind
        ``"worker"``.
    :ivar notices: A :class:`HealthProblem` for each fault that needs attention, but that neither a
        restart nor less traffic would fix, such as an item whose work keeps raising exceptions.
        Notices do not affect ``ok``.
    """

    problems: list[HealthProblem] = field(converter=_with_kinds)
    notices: list[HealthProblem] = field(factory=list, converter=_with_kinds)

    @property
    def ok(self) -> bool:
        """Whether the client has noticed no problems."""
        return not self.problems

    def __bool__(self) -> bool:
        return self.ok


def check_health(context: Context) -> Health:
    now = context.runtime.seconds()
    problems: list[HealthProblem] = []
    notices: list[HealthProblem] = []
    for state in context.states:
        problems += _problems(state, now)
        notices += _notices(state)
    return Health(dict.fromkeys(problems), dict.fromkeys(notices))


def worker_health(context: Context, health: Callable[[], Health]) -> Health:
    """Return ``health()``, but also report a problem if no node has ever responded.

    Otherwise, a rolling update could replace healthy processes with processes that cannot connect.
    """
    found = health()
    if found and not any(each.transport.has_reached_cluster for each in context.states):
        problem = HealthProblem("the worker has not reached the cluster yet", "cluster")
        return evolve(found, problems=[problem])
    return found


def _problems(state: LoopState, now: float) -> Iterator[HealthProblem]:
    if (outage := state.transport.outage) and now < outage[0] + OUTAGE_SECONDS:
        yield HealthProblem(f"no node is responding: {outage[1]}", "cluster")
    for title, error in list(state.failures.items()):
        yield HealthProblem(f"the worker for {title} has stopped: {error}", "worker")
    yield from _reported(state, fails_health=True)
    for each in list(state.workers):
        if isinstance(each, Service) and each._is_blocked:
            text = f"the worker for {each._title} is waiting for jobs that ignore their time limit"
            yield HealthProblem(text, "worker")
    for session in list(state.resources):
        if isinstance(session, JobSession) and session.error is None and session.clock.ahead:
            text = f"this machine's clock is {session.clock.ahead} s ahead of the cluster's"
            yield HealthProblem(text, "clock")


def _notices(state: LoopState) -> Iterator[HealthProblem]:
    yield from _reported(state, fails_health=False)
    for each in list(state.resources):
        if isinstance(each, RecipeWatch) and (text := each.outage):
            yield HealthProblem(text, "cluster")


def _reported(state: LoopState, *, fails_health: bool) -> Iterator[HealthProblem]:
    for each in current_reports(state, fails_health=fails_health):
        yield HealthProblem(f"{each.subject} {each.text}", cast(ProblemKind, each.kind))
