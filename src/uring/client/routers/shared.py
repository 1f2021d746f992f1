"""The state that a worker's keys have in common."""

from uring.client.context import Context
from uring.client.problems import LapsingProblem, Problem, ProblemGroup
from uring.client.routers import endings
from uring.client.routers.file_budget import FileBudget
from uring.client.routers.interruptions import Interruptions
from uring.client.routers.options import KeyOptions
from uring.client.routers.stop_log import StopLog

FAILURES_TOLERATED = 2  # any client can ask for an invalid key
"""How many lifespans can fail before a worker reports a problem to ``uring doctor``."""


class Shared:
    """What all of a worker's keys share, such as its options and the deadlines of its stop."""

    def __init__(self, context: Context, subject: str, options: KeyOptions) -> None:
        self.runtime = context.runtime
        self.subject = subject
        self.options = options
        self.stop = endings.Stop(options)
        self.stop_log = StopLog(context.runtime, subject, options.shutdown_timeout)
        self.interruptions = Interruptions(context.runtime, lambda: self.stop, self.stop_log)
        self.files = FileBudget(context.runtime, subject, options.count_descriptors)
        self.failing = LapsingProblem(
            context, subject, fails_health=False, tolerated=FAILURES_TOLERATED
        )
        self.full = LapsingProblem(context, subject, fails_health=False)
        self.hanging = ProblemGroup(
            Problem(context, subject, fails_health=False), "has a hanging lifespan"
        )

    @property
    def is_stopping(self) -> bool:
        return self.stop.has_begun

    def report_full(self) -> None:
        limit = self.options.max_keys
        self.full.report(f"is full: it has {limit} keys; add workers, or raise max_keys")
