"""Processes with the real client in front of a cluster in memory, on a simulated clock.

Each process has its own wall clock, and can be killed, paused, and cut off from the cluster.
"""

from bisect import insort

from twisted.internet import error
from twisted.internet.base import DelayedCall
from twisted.internet.defer import Deferred, fail
from twisted.internet.task import Clock

from tests.support.memory_cluster import ADDRESS, MemoryCluster
from tests.support.watch_sockets import use_sockets
from uring.client import Client
from uring.client.leases.session import Session
from uring.errors import Unavailable


class Process:
    """``delay()`` is the time that an answer takes."""

    def __init__(self, cluster: MemoryCluster, name, skew=0.0, delay=lambda: 0.002):
        self.name, self.is_dead, self.is_cut_off = name, False, False
        self.skew, self.loses_answer = skew, lambda: False
        self._cluster, self._clock, self._delay = cluster, cluster.clock, delay
        self._postponed = None
        self._sockets = []
        self.client = Client(ADDRESS, reactor=self, http=self)
        use_sockets(self.client, self._connect_websocket)
        self.now = self.client._context.runtime.wall_time = lambda: self.seconds() + self.skew

    # -- faults ----------------------------------------------------------------------------------

    def kill(self, has_witness=True):
        self.is_dead = True
        self.cut_off()
        for each in list(self.client._context.state.resources) if has_witness else ():
            if isinstance(each, Session) and each.lease is not None:
                self._cluster._carry_out("Revoke", {"lease": each.lease.id})

    def pause(self, seconds):
        def resume():
            postponed, self._postponed = self._postponed, None
            for call in postponed:
                call.delayed = self._clock.callLater(0, call.fire)

        if self._postponed is None:
            self._postponed = []
            self._clock.callLater(seconds, resume)

    def cut_off(self, seconds=None):
        self.is_cut_off = True
        for socket in self._sockets:
            self.callLater(0, socket.connection_lost, "gone")
        self._sockets.clear()
        if seconds is not None:
            self._clock.callLater(seconds, setattr, self, "is_cut_off", False)

    # -- the reactor -----------------------------------------------------------------------------

    def seconds(self):
        return self._clock.seconds()

    def callLater(self, seconds, function, *args):
        return _Call(self, seconds, lambda: function(*args))

    # -- the network -----------------------------------------------------------------------------

    def request(self, method, url, **options):
        if self.is_dead:
            return Deferred()
        if self.is_cut_off:
            return fail(error.ConnectionRefusedError())
        answer, delayed = self._cluster.request(method, url, **options), Deferred()
        if self.loses_answer():
            answer.addBoth(lambda _: fail(error.ConnectionLost()))

        def arrive(result):
            if not delayed.called:
                delayed.callback(result)

        answer.addBoth(lambda result: self.callLater(self._delay(), arrive, result) and None)
        return delayed

    async def _connect_websocket(self):
        if self.is_cut_off:
            raise Unavailable("nobody there")
        socket = await self._cluster.connect_websocket(self)
        self._sockets.append(socket)
        return socket


class _Call:
    """A timer that fires only while its process runs."""

    def __init__(self, process, seconds, function):
        self._process, self._function = process, function
        self.delayed = process._clock.callLater(seconds, self.fire)

    def fire(self):
        process = self._process
        if process.is_dead or self._function is None:
            return
        if process._postponed is not None:
            process._postponed.append(self)
            return
        function, self._function = self._function, None
        function()

    def active(self):
        return self._function is not None

    def cancel(self):
        self._function = None
        if self.delayed.active():
            self.delayed.cancel()


class ExactClock(Clock):
    """Keeps its timers in order, whereas Twisted's clock sorts all of them after each call."""

    def callLater(self, delay, function, /, *args, **kwargs):
        due = self.seconds() + delay
        call = _SortedCall(due, function, args, kwargs, self.calls.remove, self._sort, self.seconds)
        insort(self.calls, call, key=DelayedCall.getTime)
        return call

    def advance(self, amount):
        self.rightNow += amount
        while self.calls and self.calls[0].getTime() <= self.seconds():
            call = self.calls.pop(0)
            call.called = 1
            call.func(*call.args, **call.kw)

    def run_for(self, seconds):
        """Fire each timer just after its time: at the exact one, a LoopingCall can fire twice."""
        end = self.seconds() + seconds
        while self.calls and (due := self.calls[0].getTime()) <= end:
            self.advance(max(due - self.seconds(), 0) + 1e-6)
        self.advance(max(0.0, end - self.seconds()))

    def _sort(self, moved):
        self.calls.sort(key=DelayedCall.getTime)


class _SortedCall(DelayedCall):
    """Also tells its clock when it is postponed."""

    def reset(self, secondsFromNow):
        super().reset(secondsFromNow)
        self.resetter(self)

    def delay(self, secondsLater):
        super().delay(secondsLater)
        self.resetter(self)
