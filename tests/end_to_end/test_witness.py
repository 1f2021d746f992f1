"""Workers whose witness ends their lease, renews it, or kills them."""

import contextlib
import os
import signal
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
from twisted.internet.task import deferLater

from tests.end_to_end.base import ProcessTestCase, Running
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import Client, LockTimeout

SCRIPT = """
import asyncio, os, signal, sys, threading, time
from uring.client.asyncio import Client

async def main(address, name, ttl):
    async with Client(address) as client:
        async with client.lock(name, ttl, witness=True) as lock:
            started = client.witness._process
            print(started.pid if started else os.getppid(), flush=True)
            {work}
    print("closed", flush=True)
    time.sleep(60)

os.setsid()
asyncio.run(main(sys.argv[1], sys.argv[2], float(sys.argv[3])))
"""
WITH_CHILDREN = """
import multiprocessing, os, sys, time
from concurrent.futures import ProcessPoolExecutor
from uring.client.sync import Client

def work():
    print(os.getpid(), flush=True)
    time.sleep(60)

def delegate(method):
    multiprocessing.get_context(method).Process(target=work).start()
    os._exit(0)

def main(address, name, ttl):
    method, kind = name.split("-")
    context = multiprocessing.get_context(method)
    if kind == "daemon":
        os.closerange(3, 100)
    elif kind == "pool":
        pool = context.Pool(1)
    with Client(address).lock(name, float(ttl), witness=True):
        print(os.getpid(), flush=True)
        if kind == "pool":
            pool.apply(work)
        elif kind == "executor":
            ProcessPoolExecutor(1, context).submit(work).result()
        elif kind == "grandchild":
            context.Process(target=delegate, args=["fork"]).start()
        else:
            context.Process(target=work).start()
        time.sleep(60)

def sibling(*arguments):
    multiprocessing.Process(target=time.sleep, args=[60]).start()
    multiprocessing.Process(target=main, args=arguments).start()
    time.sleep(60)

if __name__ == "__main__":
    os.setsid()
    (sibling if sys.argv[2].endswith("sibling") else main)(*sys.argv[1:])
"""
START_METHODS = "fork", "forkserver", "spawn"
LONG, SHORT = 2 * WAIT_SECONDS, 1.0
"""A TTL that ends after the timeout of the tests, and the shortest one."""


class Worker(Running):
    """A process that has a lock."""

    witness = 0
    """The process ID of its witness."""

    @property
    def pid(self) -> int:
        assert self.transport is not None and self.transport.pid is not None
        return self.transport.pid

    def kill(self) -> None:
        """Kill it with all processes of its group."""
        os.killpg(self.pid, signal.SIGKILL)


class WitnessTests(ProcessTestCase):
    client: Client

    async def worker(
        self, name: str, ttl: float, work: str = "await asyncio.sleep(60)", *before: str
    ) -> Worker:
        """Start a process that does ``work`` while it has the lock ``name``."""
        worker = Worker()
        address = self.client.address
        words = [sys.executable, *before, "-c", SCRIPT.format(work=work), address, name, str(ttl)]
        self.reactor.spawnProcess(worker, sys.executable, words, env=os.environ)
        self.addCleanup(self.end, worker)
        worker.witness = int(await worker.line())
        return worker

    async def end(self, worker: Worker) -> None:
        if not worker.ended.called:
            worker.kill()
            await worker.ended

    async def end_group(self, worker: Worker, group: int) -> None:
        # The resource tracker ignores SIGTERM, and cleans up after the others.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(group, signal.SIGTERM)
        await worker.ended

    async def is_free(self, name: str) -> bool:
        try:
            async with self.client.lock(name, wait=0):
                return True
        except LockTimeout:
            return False

    async def until_free(self, name: str) -> None:
        await self.until(lambda: self.is_free(name))

    async def until_ended(self, process: int) -> None:
        async def has_ended() -> bool:
            return not psutil.pid_exists(process)  # not even as a zombie

        await self.until(has_ended)

    @slow
    async def test_end(self) -> None:
        """The lock is free as soon as the process and its forked children have ended."""
        self.client = (await self.formed(1)).clients[0].rest
        killed = await self.worker("killed", LONG)
        fork = "child = os.fork() or time.sleep(60); print(child, flush=True); time.sleep(60)"
        forked = await self.worker("forked", LONG, fork)
        closed = await self.worker("closed", LONG, "pass")
        child = int(await forked.line())
        killed.kill()
        forked.signal("KILL")
        await self.until_free("killed")
        await self.until_ended(killed.witness)
        self.assertFalse(await self.is_free("forked"))
        os.kill(child, signal.SIGKILL)
        await self.until_free("forked")
        self.assertEqual(await closed.line(), "closed")
        self.assertFalse(psutil.pid_exists(closed.witness))
        self.assertTrue(psutil.pid_exists(closed.pid))

    async def check_child_delays_takeover(self, *names: str) -> None:
        """Each name has a start method, and one of the kinds of child in WITH_CHILDREN."""
        self.client = (await self.shared(1)).clients[0].rest
        script = Path(self.enterContext(TemporaryDirectory()), "worker.py")
        script.write_text(WITH_CHILDREN)
        for name in names:
            worker = Worker()
            words = [sys.executable, "-Wignore", str(script), self.client.address, name, str(LONG)]
            self.reactor.spawnProcess(worker, sys.executable, words, env=os.environ)
            self.addCleanup(self.end_group, worker, worker.pid)
            holder, child = int(await worker.line()), int(await worker.line())
            os.kill(holder, signal.SIGKILL)
            await deferLater(self.reactor, 0.5)  # a wrong revocation takes milliseconds
            self.assertFalse(await self.is_free(name), name)
            os.kill(child, signal.SIGKILL)
            await self.until_free(name)

    @slow
    async def test_a_child_of_any_start_method_keeps_the_lock_until_it_exits(self) -> None:
        await self.check_child_delays_takeover(*(f"{it}-process" for it in START_METHODS))

    @slow
    async def test_a_pool_that_is_older_than_the_client_keeps_the_lock(self) -> None:
        await self.check_child_delays_takeover(*(f"{it}-pool" for it in START_METHODS))

    @slow
    async def test_an_executor_and_a_grandchild_keep_the_lock(self) -> None:
        await self.check_child_delays_takeover("forkserver-executor", "spawn-grandchild")

    @slow
    async def test_a_daemon_that_has_closed_all_descriptors_can_start_children(self) -> None:
        await self.check_child_delays_takeover("spawn-daemon")

    @slow
    async def test_parent_sibling_and_idle_helpers_of_a_worker_do_not_keep_its_lock(self) -> None:
        """They keep the fork server and the resource tracker running."""
        await self.check_child_delays_takeover("forkserver-sibling", "spawn-sibling")

    @slow
    async def test_parent(self) -> None:
        """The process of ``uring run`` passes signals on, and releases the lock at the end."""
        self.client = (await self.formed(1)).clients[0].rest
        run = ("-m", "uring", "run", "jobs", "--", sys.executable)
        worker = await self.worker("jobs", LONG, "await asyncio.sleep(60)", *run)
        self.assertEqual(worker.witness, worker.pid)
        worker.signal("TERM")
        await self.until_free("jobs")
        self.assertEqual(await worker.ended, 128 + signal.SIGTERM)

    @slow
    async def test_blocked(self) -> None:
        """The lock is kept while the event loop is blocked, but not while the process is paused."""
        self.client = (await self.formed(1)).clients[0].rest
        loop = "while lock.is_held: time.sleep(0.01)\n            print('lost', flush=True)"
        worker = await self.worker("jobs", 3 * SHORT, loop)  # a busy machine may stall the witness
        await deferLater(self.reactor, 5 * SHORT)
        self.assertFalse(await self.is_free("jobs"))
        worker.signal("STOP")
        await self.until_free("jobs")
        os.kill(worker.pid, signal.SIGCONT)
        self.assertEqual(await worker.line(), "lost")

    @slow
    async def test_killed_witness(self) -> None:
        """A witness that was killed is replaced; one whose process ends too late kills it."""
        self.client = (await self.formed(1)).clients[0].rest
        first = "first = client.witness._process.pid"
        replaced = "while client.witness._process.pid == first: await asyncio.sleep(0.01)"
        stuck = "with lock._lease.killed_after(0.1): time.sleep(60)"
        print_ = "print(client.witness._process.pid, flush=True)"
        work = "\n            ".join((first, replaced, print_, stuck))
        worker = await self.worker("jobs", 3 * SHORT, work)
        os.kill(worker.witness, signal.SIGKILL)
        second = int(await worker.line())
        self.assertFalse(psutil.pid_exists(worker.witness))
        self.assertIsNone(await worker.ended)
        await self.until_ended(second)
