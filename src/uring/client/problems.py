"""Reports work that makes no progress: in the log, in ``health()`` and in ``uring doctor``."""

import math
from collections.abc import Hashable

from attrs import define, field

from uring.client.context import Context, LoopState, process_name
from uring.client.leases.session import Session
from uring.client.workers.joining import JoinLoop
from uring.core.recipes.problems import (
    PREFIX,
    PROBLEMS_MAX,
    TEXT_LENGTH,
    ProblemKind,
    ProblemReport,
    ProcessProblems,
    Topic,
)
from uring.errors import Forbidden
from uring.utils.runtime.base import Cancellable, Task

LOG_SECONDS = 60.0
"""The minimum interval between log messages about the same ongoing problem."""
LINGER_SECONDS = 10.0
"""How long a :class:`LapsingProblem` stays reported after the next attempt was due."""
TTL = 10.0
"""The TTL of the published problems: how long ``uring doctor`` shows them after a crash."""


@define(eq=False)
class Problem:
    """A condition that blocks some work, and lasts from :meth:`report` until :meth:`resolve`.

    Create one Problem for each piece of work.  Call :meth:`report` after each failed attempt, and
    :meth:`resolve` after each success and when the work finishes.  Both methods are cheap, never
    raise, and never wait for the cluster.  Call them in the client's event loop, or in any thread
    of a blocking client.

    :param subject: A noun phrase, such as "the outbox of the database 'default'".
    :param grace: The problem is ignored unless it is reported again after this many seconds, so
        that a single failed attempt does not fail a readiness probe.
    :param fails_health: If False, ``health()`` lists the problem as a notice, and stays ok.  Use
        this for a suspicion, or if neither a restart nor less traffic would help.
    :param kind: What is at fault.  A readiness route chooses the kinds that make it fail.
    :param topic: Lets the nodes recognize a ring worker's report without parsing its text.
    :param tolerated: How many reports reach only the log and ``health()``, and not the doctor.
    """

    _context: Context
    _subject: str
    _grace: float = 0.0
    fails_health: bool = field(default=True, kw_only=True)
    _kind: ProblemKind = field(default="worker", kw_only=True)
    _topic: Topic = field(default="", kw_only=True)
    _tolerated: int = field(default=0, kw_only=True)
    _tolerance_left: int = field(init=False)
    _since: float | None = field(default=None, init=False)
    _logged_at: float = field(default=-math.inf, init=False)
    _board: _Board | None = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self._tolerance_left = self._tolerated

    def report(
        self, text: str, *, is_certain: bool = False, kind: ProblemKind | None = None
    ) -> None:
        """Report a failed attempt.

        ``text`` is appended to the subject to form a sentence, so it should read like "cannot be
        relayed: REASON".  Pass ``is_certain=True`` to skip the grace period and ``tolerated``, and
        ``kind`` if this failure is not of the problem's usual kind.
        """
        runtime = self._context.runtime
        now = runtime.seconds()
        if self._since is None:
            self._since = now
        if now < self._since + self._grace and not is_certain:
            return
        text = " ".join(text.split())[:TEXT_LENGTH].encode(errors="replace").decode()
        if now >= self._logged_at + LOG_SECONDS:
            self._logged_at = now
            runtime.log.error("{subject} {text}", subject=self._subject, text=text)
        self._board = board = _Board.of(self._context)
        self._tolerance_left = -1 if is_certain else self._tolerance_left - 1
        report = ProblemReport(self._subject, text, kind or self._kind, self._topic)
        board.change(self, report, is_published=self._tolerance_left < 0)

    def resolve(self) -> None:
        if self._board is not None:
            self._context.runtime.log.info("{subject} has recovered", subject=self._subject)
        self.withdraw()

    def withdraw(self) -> None:
        """Stop reporting the problem, without logging that it is over."""
        self._since = None
        self._tolerance_left = self._tolerated
        board = self._board
        if board is not None:
            self._board = None
            self._logged_at = -math.inf
            board.change(self, None)


@define(eq=False)
class LapsingProblem(Problem):
    """A problem that resolves itself unless it is reported again soon.

    Use it for work that this process may never retry, such as a run that another worker takes over.
    Its methods must be called in the event loop.
    """

    _timer: Cancellable | None = field(default=None, init=False)

    def report(
        self,
        text: str,
        next_try_in: float = 0.0,
        is_certain: bool = False,
        *,
        kind: ProblemKind | None = None,
    ) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._context.runtime.call_later(next_try_in + LINGER_SECONDS, self.resolve)
        super().report(text, is_certain=is_certain, kind=kind)

    def resolve(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
            super().resolve()


class ProblemGroup:
    """Combines the problems of many partitions, items or vnodes into a single Problem.

    The report describes the first one that is affected, and counts the others.
    """

    def __init__(self, problem: Problem, text: str) -> None:
        self._problem = problem
        self._text = text
        self._details: dict[Hashable, str] = {}

    def report(self, member: Hashable, detail: str) -> None:
        self._details[member] = detail
        self._update()

    def resolve(self, member: Hashable) -> None:
        if self._details.pop(member, None) is not None:
            self._update()

    def _update(self) -> None:
        if not self._details:
            self._problem.resolve()
            return
        others = len(self._details) - 1
        more = f" (and {others} more)" if others else ""
        self._problem.report(f"{self._text}: {next(iter(self._details.values()))}{more}")


def current_reports(state: LoopState, *, fails_health: bool) -> list[ProblemReport]:
    board = state.shared(_Board).get(None)
    return board.select(fails_health) if board else []


class _Board:
    """Collects a client's current problems in one event loop, and publishes them to the cluster."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._state = context.state
        self.has_warned = False
        runtime = context.runtime
        self._in_loop = runtime.threadsafe() if runtime.has_blocking_work else runtime.call_soon
        self._reports: dict[Problem, ProblemReport] = {}
        self._published: dict[Problem, ProblemReport] = {}
        self._session: _ProblemSession | None = None

    @classmethod
    def of(cls, context: Context) -> _Board:
        boards = context.state.shared(cls)
        return boards.get(None) or boards.setdefault(None, cls(context))

    @property
    def reports(self) -> list[ProblemReport]:
        return list(dict.fromkeys(list(self._published.values())))

    def select(self, fails_health: bool) -> list[ProblemReport]:
        reports = list(self._reports.items())
        return [report for problem, report in reports if problem.fails_health == fails_health]

    def change(
        self, problem: Problem, report: ProblemReport | None, is_published: bool = True
    ) -> None:
        if report is None:
            self._reports.pop(problem, None)
            self._published.pop(problem, None)
        else:
            self._reports[problem] = report
            if not is_published or self._published.get(problem) == report:
                return
            self._published[problem] = report
        self._in_loop(self._publish)

    def _publish(self) -> None:
        session = self._session
        if session is not None and self._published:
            session.publish_soon()
        elif session is not None:
            self._session = None
            session.close_soon()
        # Do not open a new session once the client has been closed.
        elif self._published and self._state in self._context.states:
            self._session = _ProblemSession(self._context, self)
            self._session.open()


class _ProblemSession(Session):
    """Stores this process's problems in the cluster, where ``uring doctor`` reads them.

    If the access token does not allow the write, the problems still appear in the log and in
    ``health()``.
    """

    def __init__(self, context: Context, board: _Board) -> None:
        joining = JoinLoop(context, "the publisher of this process's problems", is_starting=True)
        super().__init__(context, PREFIX, TTL, joining, uses_witness=False)
        self._board = board
        self._closing: Task[None] | None = None

    def _value(self) -> str:
        return ProcessProblems(process_name(), tuple(self._board.reports[:PROBLEMS_MAX])).encode()

    def _on_closed(self) -> None:
        if isinstance(self.error, Forbidden) and not self._board.has_warned:
            self._board.has_warned = True
            text = "uring doctor cannot see this process's problems; its token needs {prefix}"
            self.runtime.log.warn(text, prefix=f"--prefix {PREFIX}")

    def close_soon(self) -> Task[None]:
        if self._closing is None:
            self._closing = self.runtime.start(self.close())
        return self._closing

    async def _dispose(self) -> None:
        await self.close_soon().join()  # revoke the lease immediately, because no work relies on it
