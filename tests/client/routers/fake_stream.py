"""A fake stream and a simulated clock, for the parts of a router that need asyncio."""

import asyncio
import inspect
import struct
from functools import wraps

import msgspec
from twisted.trial.unittest import SynchronousTestCase

STEP_SECONDS = 0.125


def encoded(*frames):
    contents = map(msgspec.msgpack.encode, frames)
    return b"".join(struct.pack(">I", len(each)) + each for each in contents)


class Stream:
    def __init__(self):
        self.written = []
        self.is_reading = True
        self.is_closed = False
        self.is_aborted = False
        self.set_congested = None

    def write(self, data):
        self.written.append(data)

    def close(self):
        self.is_closed = True

    def abort(self):
        self.is_aborted = True

    def pause_reading(self):
        self.is_reading = False

    def resume_reading(self):
        self.is_reading = True

    def watch_writes(self, on_change):
        self.set_congested = on_change

    def keep_alive(self, seconds):
        pass

    def unanswered_seconds(self):
        return 0.0


class _Loop(asyncio.SelectorEventLoop):
    now = 0.0

    def time(self):
        return self.now


async def settle():
    """Run the callbacks that are due, and those that they schedule."""
    for _ in range(10):
        await asyncio.sleep(0)


async def pass_time(seconds):
    loop = asyncio.get_running_loop()
    end = loop.now + seconds
    await settle()
    while loop.now < end:
        loop.now = min(end, loop.now + STEP_SECONDS)
        await settle()


def _on_simulated_clock(test):
    @wraps(test)
    def run(self):
        async def main():
            self.prepare()
            await test(self)

        errors = []
        with asyncio.Runner(loop_factory=_Loop) as runner:
            runner.get_loop().set_exception_handler(lambda loop, error: errors.append(error))
            runner.run(main())
        self.assertEqual(errors, [])

    return run


class SimulatedClockTestCase(SynchronousTestCase):
    """Its asynchronous tests run in asyncio, where only :func:`pass_time` moves the clock."""

    def __init_subclass__(cls):
        for name, test in inspect.getmembers(cls, inspect.iscoroutinefunction):
            if name.startswith("test_"):
                setattr(cls, name, _on_simulated_clock(test))

    def prepare(self):
        """Like ``setUp``, but inside the event loop."""
