"""Fail-stop error handling: an unexpected error stops the node, as its state may be wrong."""

from collections.abc import Callable
from functools import partial
from operator import attrgetter
from typing import Any

from attrs import Factory, define, field
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.raft_node.interfaces import Thread
from uring.raft_node.raft.invariants import LogDiverged
from uring.raft_node.store.disk_thread import Job
from uring.raft_node.store.failures import StoreFailed

DISK_REMEDY = (
    "check that the disk of the data directory is mounted, has space and works, and start the node "
    'again; if its data is gone, see "Replace a member that lost its disk" in '
    "docs/operations/recover-cluster.md, or restore a backup if it was the only member"
)


class ProgramTooOld(ValueError):
    """The cluster version is higher than this release supports.

    The node stops with this error's message, and logs no traceback.
    """

    stops_node = True


@define(eq=False)
class Runner:
    fail_stop: Callable[[str], None]
    """Exits the process.  The argument is the reason."""
    log: Logger = field(factory=lambda: Logger(namespace="uring.node"))
    is_running: bool = field(default=False, init=False)
    on_diverged: Callable[[str], None] = field(
        default=Factory(attrgetter("fail_stop"), takes_self=True), init=False
    )
    """Called instead of ``fail_stop`` if this node's Raft log contradicts the cluster's log.

    The argument describes the contradiction.
    """

    def guard(self, work: Callable[..., None], *arguments: Any) -> None:
        """Call ``work``, and stop the node if it raises an exception."""
        try:
            work(*arguments)
        except ProgramTooOld as problem:
            self.stop(str(problem))
        except LogDiverged as problem:
            self.is_running = False
            self.on_diverged(problem.text)
        except StoreFailed as problem:
            self.stop(f"the store has failed: {problem}; {DISK_REMEDY}")
        except Exception as error:
            self.log.failure("the node cannot continue")
            self.stop(f"{type(error).__name__}: {error}")

    def run_in_thread(self, thread: Thread, job: Job, what: str, then: Callable[[], None]) -> None:
        """Run ``job.write`` in ``thread``, then call ``then`` in the reactor thread.

        If the write fails, stop the node, and use ``what`` as the start of the error message.
        """

        def finished(result: object) -> None:
            if self.check_disk(result, what):
                then()

        thread.submit(job.write, partial(self.guard, finished))

    def check_disk(self, result: object, what: str) -> bool:
        """Stop the node if ``result`` is a Failure.  Return whether the node is still running.

        A failed disk operation is never retried.
        """
        if not isinstance(result, Failure):
            return self.is_running
        if isinstance(result.value, StoreFailed):
            self.stop(f"{what}: {result.getErrorMessage()}; {DISK_REMEDY}")
        else:
            self.log.failure(what, failure=result)
            self.stop(f"{what}: {result.getErrorMessage()}")
        return False

    def stop(self, reason: str) -> None:
        """Stop working immediately, and exit."""
        self.is_running = False
        self.fail_stop(reason)
