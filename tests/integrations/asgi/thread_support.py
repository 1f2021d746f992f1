"""The ways in which an application runs a function in a thread."""

import asyncio
import threading

import anyio
from asgiref.sync import sync_to_async

from tests.integrations.asgi.support import eventually
from tests.support.waiting import WAIT_SECONDS


async def run_in_executor(function):
    await asyncio.get_running_loop().run_in_executor(None, function)


async def in_child_task(function):
    await asyncio.wait([asyncio.create_task(run_in_executor(function))])


WAYS = {
    "to_thread": asyncio.to_thread,
    "run_in_executor": run_in_executor,
    "a child task": in_child_task,
    "anyio": lambda function: anyio.to_thread.run_sync(function, abandon_on_cancel=True),
    "asgiref": lambda function: sync_to_async(function, thread_sensitive=False)(),
}


class Blocker:
    """A function that runs until the test lets it return, and then adds "written" to ``events``."""

    def __init__(self, test, events):
        self._events = events
        self._has_begun = threading.Event()
        self._may_end = threading.Event()
        test.addCleanup(self._may_end.set)

    def write(self):
        self._has_begun.set()
        self._may_end.wait(WAIT_SECONDS)
        self._events.append("written")

    async def begun(self):
        await eventually(self._has_begun.is_set, "the thread begins")

    def release(self):
        self._may_end.set()
