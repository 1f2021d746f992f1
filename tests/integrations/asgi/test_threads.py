"""Finding the threads that work for a call."""

import asyncio
import queue
import threading
from contextvars import copy_context
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

import anyio

from tests.integrations.asgi.fakes import LoopTestCase
from tests.integrations.asgi.support import RouterTestCase, eventually
from tests.integrations.asgi.thread_support import WAYS, Blocker
from tests.support.waiting import WAIT_SECONDS
from uring.integrations.asgi import threads as threads_module
from uring.integrations.asgi.threads import Threads

OLD_ANYIO = """
def run(self, context):
    self.queue.get(timeout=seconds)
"""
WITHOUT_QUEUE = """
def run(context, work):
    work()
"""


def start_call(function, *arguments):
    async def call():
        threads.adopt_context()
        await function(*arguments)

    threads = Threads()
    return threads, asyncio.create_task(call())


class ThreadTests(RouterTestCase):
    async def test_a_thread_belongs_to_its_call_until_it_returns_even_after_a_cancellation(self):
        for name, way in WAYS.items():
            blocker = Blocker(self, [])
            threads, task = start_call(way, blocker.write)
            await blocker.begun()
            self.assertTrue(threads.look(), name)
            self.assertFalse(Threads().look(), name)
            task.cancel()
            await asyncio.wait([task], timeout=0.05)
            self.assertTrue(threads.look(), name)
            blocker.release()
            await threads.wait()

    async def test_a_thread_with_a_context_is_found_although_its_call_was_cancelled_first(self):
        for name in ("to_thread", "anyio", "asgiref"):
            blocker = Blocker(self, [])
            threads, task = start_call(WAYS[name], blocker.write)
            await blocker.begun()
            task.cancel()
            await asyncio.wait([task], timeout=0.05)
            self.assertTrue(threads.look(), name)
            blocker.release()

    async def test_a_thread_that_waits_on_the_applications_own_queue_is_running(self):
        messages = queue.Queue()
        self.addCleanup(messages.put, None)
        threads, task = start_call(anyio.to_thread.run_sync, messages.get, True, WAIT_SECONDS)
        await eventually(lambda: messages.not_empty._waiters)
        self.assertTrue(threads.look())
        messages.put(None)
        await task

    async def test_an_idle_thread_that_still_has_the_calls_context_is_not_running(self):
        module = {"__name__": "anyio._backends._asyncio", "seconds": WAIT_SECONDS}
        exec(OLD_ANYIO, module)
        threads = Threads()
        context = copy_context()
        context.run(threads.adopt_context)
        idle = SimpleNamespace(queue=queue.Queue())
        thread = threading.Thread(target=module["run"], args=(idle, context))
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(idle.queue.put, None)
        await eventually(lambda: idle.queue.not_empty._waiters)
        self.assertFalse(threads.look())


class ScanTests(LoopTestCase):
    def setUp(self):
        super().setUp()
        self.scans = self.enterContext(
            patch.object(threads_module, "_work_in_threads", wraps=threads_module._work_in_threads)
        )

    async def test_the_looks_of_one_callback_share_a_scan(self):
        for expected in (1, 2):
            self.assertFalse(any(Threads().look() for _ in range(100)))
            self.assertEqual(self.scans.call_count, expected)
            await asyncio.sleep(0)

    async def test_calls_that_wait_together_share_a_scan(self):
        await asyncio.gather(*(Threads().wait() for _ in range(100)))
        self.assertEqual(self.scans.call_count, 1)

    async def test_a_scan_from_before_a_calls_step_does_not_count_in_the_same_iteration(self):
        blocker = Blocker(self, [])
        threads = Threads()
        looks = []
        loop = asyncio.get_running_loop()

        def start_thread():
            threads.adopt_context()
            self.running = loop.run_in_executor(None, partial(copy_context().run, blocker.write))
            blocker._has_begun.wait(WAIT_SECONDS)

        for callback in (threads.look, start_thread, lambda: looks.append(threads.look())):
            loop.call_soon(callback)
        await eventually(lambda: looks)
        blocker.release()
        await self.running
        self.assertEqual(looks, [True])


class StackTests(LoopTestCase):
    async def test_a_thread_that_runs_a_builtin_function_is_running(self):
        """Such a function has no frame, so anyio's is the innermost."""
        messages = queue.SimpleQueue()
        threads, task = start_call(anyio.to_thread.run_sync, messages.get, True, WAIT_SECONDS)
        try:
            await eventually(threads.look)
        finally:
            messages.put(None)
        await task

    async def test_a_librarys_thread_that_has_no_queue_is_running(self):
        module = {"__name__": "asgiref.sync"}
        exec(WITHOUT_QUEUE, module)
        threads = Threads()
        context = copy_context()
        context.run(threads.adopt_context)
        blocker = Blocker(self, [])
        thread = threading.Thread(target=module["run"], args=(context, lambda: blocker.write()))
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(blocker.release)
        await blocker.begun()
        self.assertTrue(threads.look())
