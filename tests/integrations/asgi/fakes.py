"""Stand-ins for a connection and a key, for tests of one part of a router without a node."""

import asyncio
import contextvars
import inspect
import logging
from functools import wraps
from logging.handlers import BufferingHandler

import msgspec
from twisted.trial.unittest import SynchronousTestCase

from tests.support.waiting import WAIT_SECONDS
from uring.client.routers import links
from uring.integrations.asgi.host import Host

_LENGTH_BYTES = 4


def http_scope(method="GET", **fields):
    return {"type": "http", "http_version": "1.1", "method": method, **_common(), **fields}


def socket_scope():
    return {"type": "websocket", "http_version": "1.1", **_common()}


def _common():
    return {"path": "/", "headers": []}


def host_of(app, seconds=lambda: 0):
    return Host(app, asyncio.get_running_loop(), seconds, {}, contextvars.Context(), None)


async def settle():
    """Let all tasks run until they wait.  Without sockets and threads, that takes a few turns."""
    for _ in range(30):
        await asyncio.sleep(0)


async def hang(*_):
    await asyncio.Event().wait()


class FakeChannel:
    """The other end of a link.  ``frames`` is what has been written to it."""

    def __init__(self):
        self.frames = []

    def say(self, *frames):
        for each in frames:
            data = msgspec.msgpack.encode(each)
            self.link.data_received(len(data).to_bytes(_LENGTH_BYTES) + data)

    def hand_over(self, link):
        self.link = link
        return self

    def write(self, data):
        while data:
            end = _LENGTH_BYTES + int.from_bytes(data[:_LENGTH_BYTES])
            self.frames.append(msgspec.msgpack.decode(data[_LENGTH_BYTES:end], type=links.Frame))
            data = data[end:]

    def _ignore(self, *_):
        pass

    watch_writes = keep_alive = resume_reading = close = abort = _ignore


class FakeKey:
    key = "k"
    keys = (key,)
    token = 1
    handle = None
    vnode = None
    is_held = True
    is_wanted = False
    has_redirected = False

    def __init__(self):
        self.uses = []
        self.interrupted = []

    def admit(self, key, use):
        """Act as the table of keys."""
        self.uses.append(use)
        return self

    def interrupt(self, use):
        self.interrupted.append(use)

    def leave(self, use):
        self.uses.remove(use)


class LoopTestCase(SynchronousTestCase):
    """Its asynchronous tests run in asyncio."""

    def __init_subclass__(cls):
        for name, test in inspect.getmembers(cls, inspect.iscoroutinefunction):
            if name.startswith("test_"):
                setattr(cls, name, _in_asyncio(test))

    def setUp(self):
        self._log = BufferingHandler(1000)
        logging.getLogger("uring").addHandler(self._log)
        self.addCleanup(logging.getLogger("uring").removeHandler, self._log)

    @property
    def log(self):
        return "\n".join(map(logging.Formatter().format, self._log.buffer))


def _in_asyncio(test):
    @wraps(test)
    def run(self):
        asyncio.run(asyncio.wait_for(test(self), 2 * WAIT_SECONDS))

    return run
