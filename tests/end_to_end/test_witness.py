"""Workers whose witness ends their lease, renews it, or kills them."""

from __future__ import annotations

import os
import signal
import sys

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
