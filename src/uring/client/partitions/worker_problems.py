"""The problems that a partition or assignment worker reports when it cannot make progress."""

from uring.client.context import Context
from uring.client.problems import LapsingProblem, Problem, ProblemGroup
from uring.client.workers.joining import GRACE_SECONDS
from uring.core.recipes.assignments import PARTITIONS_PREFIX


class WorkerProblems:
    """The problems that a worker in the partition set ``name`` can report."""

    def __init__(self, context: Context, name: str) -> None:
        kind = "assignments" if name.startswith(PARTITIONS_PREFIX) else "partitions"
        subject = f"the worker for {kind} {name.removeprefix(PARTITIONS_PREFIX)!r}"
        self.subject = subject
        self.joining = Problem(context, subject, kind="cluster")
        self.watching = LapsingProblem(context, subject, GRACE_SECONDS, kind="cluster")
        self.releasing = Problem(context, subject, GRACE_SECONDS, kind="cluster")
        self.replaced = Problem(context, subject, fails_health=False)
        """A newer worker has the same name.  After a restart, that one would be idle instead."""
        self.failing = ProblemGroup(Problem(context, subject, fails_health=False), "keeps failing")
        """The user's work raises.  That is a failed job, and leaves the process healthy."""
        self.unwatched = ProblemGroup(Problem(context, subject, kind="cluster"), "keeps failing")
        """The items of a partition cannot be read."""
        self.full = ProblemGroup(Problem(context, subject), "keeps failing")
        """Items wait because the worker has reached ``max_items``."""
        self.partitions = self.unwatched if kind == "assignments" else self.failing
        """The group for a partition's failures.  In a set of items, its work is uring's own."""
        self.stuck = ProblemGroup(Problem(context, subject), "has work that does not stop")
