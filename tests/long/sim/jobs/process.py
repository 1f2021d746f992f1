"""A process that uses the job layer: it can die, and its clock and its connections can fail."""

from functools import partial
from itertools import cycle

from twisted.internet.task import deferLater
from twisted.logger import Logger, LogLevel, formatEvent

from tests.long.sim.actors import spawn, violated
from tests.long.sim.remote import DELAY
from tests.long.sim.sockets import Program, Socket
from uring.client.jobs.session import JobSession

SLOW_WRITE_SECONDS = 0.3
"""Less than the time after which the client gives up on a node."""
EXPECTED_FAILURES = ("has failed", "failed after")
"""Parts of the messages with which the client logs the exceptions of jobs."""


class UnreliableSocket(Socket):
    """Loses or delays the reply to a request that takes effect, or delivers a request twice."""

    is_silent = False

    def write(self, data):
        super().write(data)
        faults = self.program.world.worker_faults
        if not self.is_open or data.startswith(b"GET "):
            return
        if faults.strikes("lost reply"):
            self.is_silent = True
            if self.program.random.random() < 0.7:
                self.program.schedule(3 * DELAY, self.close)
        elif (request := _first_transaction(data)) and faults.strikes("duplicate request"):
            super().write(request)

    def to_client(self, data):
        if not self.is_silent:
            super().to_client(data)

    def _at_client(self, work):
        is_late = self.program.world.worker_faults.strikes("late reply")
        self._for_client.append(work)
        now = self.life.world.now
        delay = self.program.random.uniform(0.1, 1.5) if is_late else DELAY
        self.arrives_at = max(getattr(self, "arrives_at", 0.0), now + delay)
        self.program.schedule(self.arrives_at - now, lambda: self._for_client.popleft()())


class SlowWritingSocket(UnreliableSocket):
    """Delays the transactions that change the index of due times."""

    def write(self, data):
        request = _first_transaction(data)
        if request and b"/due/" in _payload(request):
            self.program.schedule(SLOW_WRITE_SECONDS, partial(super().write, data))
        else:
            super().write(data)


def _first_transaction(data):
    """Return the first WebSocket frame in ``data`` if it has a transaction."""
    if data[0] != 0x81 or data[1] == 0xFF:
        return None
    start = _mask_offset(data)
    size = int.from_bytes(data[2:4]) if start == 4 else data[1] & 0x7F
    is_transaction = b'"Txn"' in _payload(data[: start + 64])
    return data[: start + 4 + size] if is_transaction else None


def _mask_offset(frame):
    return 4 if frame[1] == 0xFE else 2


def _payload(frame):
    start = _mask_offset(frame)
    pairs = zip(frame[start + 4 :], cycle(frame[start : start + 4]))
    return bytes(byte ^ mask for byte, mask in pairs)


class JobProcess(Program):
    """Once it is killed, none of its code runs any more."""

    socket_class = UnreliableSocket

    def __init__(self, world, name):
        super().__init__(world, world.random(f"process {name}"))
        self.name = name
        self.skew = 0.0
        self.highest_skew = 0.0
        self.steps_left = None
        """If it is set, the process dies or pauses after so many more events."""
        self.fate = None
        self.is_hurried = False
        """Whether its worker was cancelled, as by Ctrl-C."""
        self.on_death = []
        self.errors = []
        self.runtime = self.client._context.runtime
        self.runtime.wall_time = self.wall_time
        self.runtime.random_bytes = self.random.randbytes
        self.runtime.log = Logger(namespace="uring.sim", observer=self._logged)

    def wall_time(self):
        return self.world.wall_time() + self.skew

    def note(self, text):
        self.world.note(None, f"{self.name}: {text}")

    def _logged(self, event):
        text = formatEvent(event)
        self.note(text)
        if event["log_level"] is LogLevel.error:
            self.errors.append(text)
        if "log_failure" in event and not any(each in text for each in EXPECTED_FAILURES):
            violated(self.world, f"{self.name}: {text}\n{event['log_failure'].getTraceback()}")

    def schedule(self, delay, work):
        def step():
            if self.has_ended:
                self.world.remains.append(work)  # finalizers must not act in the world
                return
            if self.steps_left is not None:
                self.steps_left -= 1
                if self.steps_left < 0:
                    self.steps_left = None
                    self.fate()
                    self.schedule(0.0, work)
                    return
            work()

        super().schedule(delay, step)

    def sleep(self, seconds):
        return deferLater(self.clock, seconds)

    def spawn(self, coroutine, *expected):
        running = spawn(self.world, coroutine, *expected)
        self.world.remains.append((coroutine, running))
        return running

    def pause(self, seconds):
        self.paused_until = max(self.paused_until, self.world.now + seconds)

    def _sessions(self):
        return [it for it in self.client._context.state.resources if isinstance(it, JobSession)]

    def leases(self):
        """Return the leases of its workers for schedules and timers."""
        return [each.lease.id for each in self._sessions() if each.lease is not None]

    def knows_the_time(self):
        sessions = self._sessions()
        return sessions and all(each.clock._origin is not None for each in sessions)

    def kill(self, has_witness=False):
        if self.has_ended:
            return
        self.note("is killed")
        for lease in self.leases() if has_witness else ():
            self.world.revoke(lease)
        super().kill()
        for each in self.on_death:
            each()

    async def die(self):
        """Kill this process from within, as a job does that runs out of memory."""
        self.kill(has_witness=self.random.random() < 0.7)
        await self.sleep(0)


class SlowWriter(JobProcess):
    """Whole jobs can run between its reading of a timer and its write."""

    socket_class = SlowWritingSocket
