"""The base class of workloads, and the machines that run them."""

from contextlib import suppress

from twisted.internet.defer import CancelledError

from tests.long.sim.actors import violated
from tests.long.sim.jobs.process import JobProcess
from uring.errors import UringError

TTL = 2.0


class Workload:
    """One part of the job layer: its workers, the calls of its users, and its checks."""

    has_database = False
    needs_keepers = False
    tolerates_wrong_clocks = True
    fault_share = 1.0
    calls_a_second = 2.0
    """Of each process."""

    def __init__(self, world):
        self.world = world
        self.random = world.random("workload")

    def require(self, holds, what):
        if not holds:
            violated(self.world, what)

    def count(self, what):
        self.world.operations[what] += 1

    async def serve(self, process):
        """Run the process's worker until :meth:`stop` is called."""
        raise NotImplementedError

    def stop(self, process):
        raise NotImplementedError

    async def act(self, process):
        """Make one call, which may raise UringError."""
        raise NotImplementedError

    def changed(self, revision, values):
        """Check one revision.  ``values`` maps each key to its new value, or to None."""

    def leases(self, process):
        return process.leases()

    def set_database_fault(self, fault):
        """Make the database "away", "busy" or "read-only", or heal it with None."""

    def intervene(self):
        """Act from outside while the faults last.  This may advance the time."""

    async def check_reports(self, process):
        """Block the workers while nothing else is wrong, and check that they say so."""

    async def settle(self, process):
        """Return when the work that was asked for is done, and remove what would go on forever."""
        raise NotImplementedError

    def is_permanent(self, key):
        """Return whether the manual says that ``key`` stays after all work is done."""
        return False

    def close(self):
        """Release what the run has used outside the simulation."""

    async def until(self, process, what, unfinished):
        """Wait until ``unfinished()`` is false.  The world gives up with that result."""
        while left := unfinished():
            self.world.waits_for = f"{what}: {left}"
            await process.sleep(0.25)


class Machine:
    """Runs one process after the other."""

    def __init__(self, world, number):
        self.world = world
        self.number = number
        self.process = None
        self._lives = 0
        self._serving = None

    def begin(self):
        if self.world.is_over:
            return
        self._lives += 1
        process = JobProcess(self.world, f"worker {self.number}.{self._lives}")
        self.process = process
        self.world.remotes.append(process)
        process.on_death.append(self._restart)
        process.spawn(self._make_calls(process))
        self._serving = process.spawn(self._serve(process))

    def stop(self, hurry=False):
        """Stop the process as SIGTERM does, or with ``hurry`` as Ctrl-C does."""
        process = self.process
        process.note("is asked to stop")
        process.is_hurried |= hurry
        process.schedule(
            0.0, self._serving.cancel if hurry else lambda: self.world.workload.stop(process)
        )

    async def _serve(self, process):
        try:
            await self.world.workload.serve(process)
        except CancelledError:
            process.note("was interrupted")
        except UringError as error:
            if not self.world.workload.needs_keepers:  # only such a worker needs a node to start
                raise
            process.note(f"exits: {error}")
        with suppress(CancelledError):
            await process.client.close()
        process.kill(has_witness=True)

    async def _make_calls(self, process):
        workload = self.world.workload
        while True:
            await process.sleep(process.random.expovariate(workload.calls_a_second))
            if not self.world.faults.active:
                return
            # A caller whose clock is far off sets times that the run would not reach.
            if abs(process.skew) < 10:
                process.spawn(self._call(process))

    async def _call(self, process):
        try:
            await self.world.workload.act(process)
        except (UringError, CancelledError) as error:  # the latter if the client is being closed
            process.note(f"a call fails: {type(error).__name__}")
            self.world.operations["calls that failed"] += 1

    def _restart(self):
        self.world.schedule(self.process.random.uniform(0.05, 1.0), "", self.begin)
