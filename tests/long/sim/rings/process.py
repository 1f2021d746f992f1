"""A worker's process: its threads, its connections, and the ways in which it can die."""

from collections import Counter
from functools import partial
from traceback import format_exc
from types import SimpleNamespace

from twisted.logger import formatEvent

from tests.long.sim.actors import violated
from tests.long.sim.jobs.process import JobProcess, UnreliableSocket
from tests.long.sim.rings.files import Killed
from tests.long.sim.rings.peers import WorkerNetwork
from tests.long.sim.rings.storage import StorageFailed
from tests.long.sim.sockets import LATE_SECONDS, Socket

STUCK_SECONDS = (0.5, 4.0)
"""How long all commits of a worker are held up, while its reads and renewals pass."""
NOBODY = SimpleNamespace(data_received=lambda data: None, connection_lost=lambda error: None)


class Blocked(BaseException):
    """A thread's function has to wait, and is called again later."""


class RestSocket(UnreliableSocket):
    """Can also deliver a request later and on another connection, as a proxy may."""

    def write(self, data):
        if self.is_open and data.startswith(b"POST /rings/"):
            self._post(data)
        else:
            super().write(data)

    def _post(self, data):
        process = self.program
        world = process.world
        step = data.split()[1].decode().rpartition("/")[2]
        process.note(f"sends {step}")
        process.reached(step)
        if step == "commit" and process.are_commits_stuck():
            process.stuck_commits.append(partial(self._replay, data))
            return
        if world.worker_faults.strikes("replayed request"):
            delay = process.random.uniform(0.0, LATE_SECONDS[1])
            world.schedule(delay, "", partial(self._replay, data))
        super().write(data)

    def _replay(self, data):
        if self.life.alive:
            socket = Socket(self.program, self.life, NOBODY)
            self.program.sockets.append(socket)
            socket.write(data)


class WorkerProcess(JobProcess):
    socket_class = RestSocket

    def __init__(self, machine, name):
        super().__init__(machine.world, name)
        self.machine = machine
        self.disk = machine.disk
        self.storage = self.world.storage_class(self)
        self.ring = self.client.ring(self.world.ring_name)
        self.worker = None
        """The result of ``join``, while its ``with`` block lasts."""
        self.streams = []
        self.stuck_commits = []
        self._commits_stuck_until = 0.0
        self.open_blocks = Counter()
        self.blocks_entered = Counter()
        network = WorkerNetwork(self, self.runtime.network(None))
        self.runtime.network = lambda *_: network
        self.runtime.start_thread = self._start_thread
        self.runtime.drive = partial(self._drive, self.runtime.drive)

    def _drive(self, drive, work, ended):
        """Twisted would only print an error in a task's callback, at some later time."""

        def end(result, error):
            try:
                ended(result, error)
            except Exception:
                violated(self.world, f"{self.name}: a task's callback fails\n{format_exc()}")

        return drive(work, end)

    def _logged(self, event):
        text = formatEvent(event)
        self.note(text)
        if "cannot join" in text:
            self.machine.last_error = f"{self.name}: {text}"
        failure = event.get("log_failure")
        if failure is not None and not failure.check(StorageFailed):
            violated(self.world, f"{self.name}: {text}\n{failure.getTraceback()}")

    def _start_thread(self, function, ended, start=None):
        def run():
            changes = self.disk.volume.changes
            try:
                finish = partial(ended, function(), None)
            except Blocked:
                self.schedule(0.1, run)
                return
            except Killed:
                self.crash(loses_power=self.random.random() < 0.7)
                return
            except Exception as error:
                finish = partial(ended, None, error)
            if self.disk.volume.changes > changes:
                self.world.guarantees.directory_changed(self.disk)
                self.reached("mark")
            self.schedule(self.random.uniform(0.0, 0.005), finish)

        faults = self.world.worker_faults
        if faults.strikes("kill before write"):
            # The process runs on for a while, in case it does not wait for its write.
            self.schedule(self.random.uniform(0.0, 0.2), partial(self.crash, True))
        else:
            longest = 2.0 if faults.strikes("slow directory") else 0.005
            self.schedule(self.random.uniform(0.0, longest), run)

    def are_commits_stuck(self):
        world = self.world
        if world.now >= self._commits_stuck_until and world.worker_faults.strikes("stuck commit"):
            self._commits_stuck_until = world.now + self.random.uniform(*STUCK_SECONDS)
            world.schedule(self._commits_stuck_until - world.now, "", self._deliver_commits)
        return world.now < self._commits_stuck_until

    def _deliver_commits(self):
        while self.stuck_commits:
            self.stuck_commits.pop()()

    def reached(self, step):
        """Let a fault strike at this step of a handoff."""
        if step == "dump":  # the worst moment for the commit of an earlier attempt
            self._deliver_commits()
        self.world.worker_faults.reached(self, step)

    def crash(self, loses_power):
        if self.has_ended:
            return
        last_copies = self.world.guarantees.last_copies
        last_copies.directory_changed(self.disk)  # it may die in the middle of a write
        self.kill()
        if loses_power:
            self.note("loses power")
            self.disk.lose_power()
            last_copies.directory_changed(self.disk)
            for vnode in range(self.world.ring_size):
                last_copies.check_data(vnode, f"{self.name} loses power")
        else:
            self.hang_up()

    def hang_up(self):
        """Close the connections to other workers, as the kernel does when a process exits."""
        for stream in self.streams:
            stream.hang_up()

    def kill(self, has_witness=False):
        if not self.has_ended:
            self.disk.volume.end_process()
        super().kill()
