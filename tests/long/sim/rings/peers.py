"""The connections between workers, which can break, fall silent or deliver late."""

from collections import deque
from functools import partial

from tests.long.sim.remote import DELAY
from uring.utils.runtime.errors import unreachable

LATE_SECONDS = (0.2, 4.0)


class PeerStream:
    """One end of a connection.  See ``runtime.network.Stream``."""

    def __init__(self, process, receiver=None):
        self.process = process
        self.receiver = receiver
        self.other = None
        self.is_open = True
        self.is_silent = False
        self._inbox = deque()
        self._arrives_at = 0.0
        process.streams.append(self)

    def deliver(self, work, delay=DELAY):
        """Do ``work`` in this end's process, after everything that was delivered before."""
        now = self.process.world.now
        self._arrives_at = max(self._arrives_at, now + delay)
        self._inbox.append(work)
        self.process.schedule(self._arrives_at - now, lambda: self._inbox.popleft()())

    def accept(self, accept):
        self.receiver = accept()
        self.receiver.connection_made(self)

    def write(self, data):
        if not self.is_open or self.is_silent:
            return
        faults = self.process.world.worker_faults
        if faults.strikes("broken connection"):
            self.reset()
        elif faults.strikes("silent connection"):
            self.is_silent = True
        else:
            is_late = faults.strikes("late connection")
            delay = self.process.random.uniform(*LATE_SECONDS) if is_late else DELAY
            self.other.deliver(partial(self.other._read, bytes(data)), delay)

    def reset(self):
        self.is_silent = True
        for end in (self, self.other):
            end.deliver(partial(end._lose, ConnectionResetError()))

    def _read(self, data):
        # TCP keeps no boundaries between writes.
        cut = self.process.random.randrange(len(data) + 1)
        for part in (data[:cut], data[cut:]):
            if part and self.is_open:
                self.receiver.data_received(part)

    def close(self):
        if not self.is_open:
            return
        self.is_open = False
        self.process.streams.remove(self)
        self.process.schedule(0.0, partial(self.receiver.connection_lost, None))
        self.hang_up()

    abort = close

    def hang_up(self):
        if not self.is_silent:
            self.other.deliver(partial(self.other._lose, None))

    def _lose(self, error):
        if self.is_open:
            self.is_open = False
            self.process.streams.remove(self)
            self.receiver.connection_lost(error)


class Listener:
    def __init__(self, process, host, port, accept):
        self.process = process
        self.port = port
        self.accept = accept
        self.is_open = True

    def close(self):
        self.is_open = False


class WorkerNetwork:
    """Connects to workers, and to nodes through ``nodes``.  See ``runtime.network.Network``."""

    def __init__(self, process, nodes):
        self._process = process
        self._nodes = nodes
        self.routes = nodes.routes
        self.rotate = nodes.rotate

    def trust(self, ca: str | None) -> None:
        """The simulator has no TLS."""

    async def listen(self, host, port, accept):
        listener = Listener(self._process, host, port, accept)
        self._process.world.listeners[f"{host}:{port}"] = listener
        return listener

    async def connect(self, endpoint, receiver, timeout):
        if "node:" in endpoint:
            return await self._nodes.connect(endpoint, receiver, timeout)
        await self._process.sleep(DELAY)
        listener = self._process.world.listeners.get(endpoint)
        if listener is None or not listener.is_open or listener.process.has_ended:
            raise unreachable(endpoint, ConnectionRefusedError())
        here = PeerStream(self._process, receiver)
        there = PeerStream(listener.process)
        here.other = there
        there.other = here
        there.deliver(partial(there.accept, listener.accept))
        return here
