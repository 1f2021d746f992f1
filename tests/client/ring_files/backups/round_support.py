"""A worker's rounds, with a child that runs in the test's process."""

from types import SimpleNamespace

from twisted.logger import Logger

from tests.client.ring_files.backups.support import (
    DAY,
    BackupTestCase,
)
from tests.client.ring_files.folders.support import fill
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.gates import Gates
from uring.client.ring_files.backups.shared.messages import Stage
from uring.client.ring_files.backups.shared.options import BackupOptions
from uring.client.ring_files.backups.worker_process import rounds
from uring.client.ring_files.backups.worker_process.rounds import Rounds

INTERVAL = 10


class InlineChild:
    """Each request takes a second."""

    def __init__(self, machine, clock):
        self.is_running = False
        self.requests = []
        self.on_stage = lambda vnode: None
        self._machine = machine
        self._clock = clock

    def start(self):
        self._machine.restart()
        self.is_running = True

    def call(self, request, kind):
        self.requests.append(request)
        reply = self._machine.ask(request) if self.is_running else None
        self._clock.advance(1)
        if isinstance(request, Stage):
            self.on_stage(request.vnode)
        if not self.is_running:
            raise BackupError("its child process has exited")
        return reply

    def kill(self):
        self.is_running = False

    close = kill


class RoundTestCase(BackupTestCase):
    def setUp(self):
        super().setUp()
        self.patch(
            rounds, "time", SimpleNamespace(time=self.clock.seconds, sleep=self.clock.advance)
        )
        self.lease = SimpleNamespace(id=1, seconds_left=5)
        self.logged = []
        self.start_worker(self.a)
        fill(self.a.folder, {"x": b"1"})

    def start_worker(self, machine):
        self.gates = Gates(lambda call: call(), lambda vnode: None)
        self.link = SimpleNamespace(check=lambda: None)
        self.resources = SimpleNamespace(
            name=machine.owner.worker,
            subject="the worker",
            runtime=SimpleNamespace(
                seconds=self.clock.seconds, log=Logger(observer=self.logged.append)
            ),
            gates=self.gates,
            storage=SimpleNamespace(link=self.link),
        )
        self.child = InlineChild(machine, self.clock)
        options = BackupOptions(str(machine.root), str(self.backup), INTERVAL, DAY)
        self.rounds = Rounds(self.resources, options, self.child, machine.opening)
        self.gates.on_open = self.rounds.note_arrival
        self.gates.open(1, self.lease, machine.owner.token)

    def run_round(self):
        """Return the time at which the first pass began."""
        began = self.clock.seconds() + 1
        self.child.requests.clear()
        self.rounds.run_round(sorted(self.gates.served()))
        return began

    def staged(self):
        return [each.vnode for each in self.child.requests if isinstance(each, Stage)]

    def assert_time(self, expected):
        self.assertEqual(self.rounds.status()[:2], (expected, True))
