"""The errors that end a step of a worker.  They never reach the user's code."""


class StepFailed(Exception):
    """A step of a worker has failed, and will be retried.  The message says why."""


class StepTimedOut(StepFailed):
    """The other worker has neither answered nor closed the connection in time."""


class SessionEnded(Exception):
    """The lease under which a task began has ended, so the task must not continue."""
