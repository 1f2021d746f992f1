"""Requests for one node's view of the cluster: members, recent events and diagnosed problems."""

from uring.core.diagnosis.diagnose import diagnose_from_node
from uring.core.diagnosis.jobs import process_gaps
from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.ranges import prefix_range
from uring.core.recipes.problems import PREFIX, PROCESSES_MAX, ProcessProblems
from uring.errors import UringError
from uring.request_handlers.arguments import Outcome, Revision, Task
from uring.utils.inputs.addresses import SECURE


class GetCluster(Task, frozen=True):
    async def run(self, engine: Engine) -> Outcome:
        return 200, engine.cluster(), None


class GetTimeline(Task, frozen=True):
    last: Revision = 86_400
    """How far back to report, in seconds."""

    async def run(self, engine: Engine) -> Outcome:
        return 200, engine.history(self.last), None


class GetWarnings(GetTimeline, frozen=True):
    async def run(self, engine: Engine) -> Outcome:
        return 200, engine.warnings(self.last), None


class GetFindings(Task, frozen=True):
    is_secure: bool = False
    """Whether the client uses TLS.  If so, suggested commands use https:// addresses too."""

    async def run(self, engine: Engine) -> Outcome:
        scheme = SECURE if self.is_secure else ""
        processes, gaps = await read_problems(engine)
        found = diagnose_from_node(engine.status(), engine.cluster(), scheme, processes, gaps)
        return 200, {"healthy": not found, "findings": [each.json() for each in found]}, None


async def read_problems(
    engine: Engine,
) -> tuple[tuple[ProcessProblems, ...], tuple[tuple[str, str], ...]]:
    """Return the problems that client processes report, and what could not be read.

    The findings matter most during an outage, so this never waits for a leader.
    """
    if not engine.is_current():
        return (), process_gaps("this node's data may be out of date")
    try:
        (found,) = await read(engine, prefix_range(PREFIX, limit=PROCESSES_MAX), stale=True)
    except UringError as error:
        return (), process_gaps(str(error))
    processes = tuple(filter(None, map(ProcessProblems.of, found.items)))
    return processes, process_gaps(has_more=found.more)


class ProbeDisk(Task, frozen=True):
    async def run(self, engine: Engine) -> Outcome:
        return 200, await engine.probe_disk(), None
