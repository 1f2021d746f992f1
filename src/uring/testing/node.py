"""The ``uring_node`` object that tests use, and the subprocess that runs the node behind it."""

import asyncio
import atexit
import os
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import timedelta
from functools import partial
from typing import Any

from attrs import frozen

from uring.client.calls.keys import KeyCalls
from uring.client.context_managers import InLoop
from uring.client.endpoint_override import redirected_to
from uring.client.jobs import time_travel
from uring.client.jobs.time_travel import TestNode, Worker
from uring.client.locks.holders import holders_of
from uring.client.locks.queue import queue_of
from uring.client.sync import Client
from uring.core.recipes.argument_checks import check_seconds
from uring.errors import NotFound
from uring.utils.runtime.base import monotonic
from uring.utils.runtime.threaded import run
from uring.utils.system.windows import refuse_windows

POLL_SECONDS = 0.005
QUIET_ROUNDS = 2


class Host:
    """A subprocess that runs test nodes, one at a time.

    The nodes cannot run in the test process, where Twisted's reactor would conflict with forks,
    gevent and other reactors.
    """

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-m", "uring.testing.host"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,  # survive Ctrl-C, so that the tests can still clean up
        )
        atexit.register(self._end)

    @property
    def is_usable(self) -> bool:
        return self._pid == os.getpid() and self._process.poll() is None

    def _end(self) -> None:
        if self.is_usable:
            # Send an empty line to make the subprocess exit.  EOF is not enough, because a forked
            # child may keep the pipe open.
            self._process.communicate("\n")

    def ask(self, command: str) -> list[str]:
        assert self._process.stdin is not None and self._process.stdout is not None
        print(command, file=self._process.stdin, flush=True)
        answer = self._process.stdout.readline()
        if not answer:
            raise RuntimeError("the uring_node process has exited; its error is on stderr")
        return str(answer).split()


_idle_hosts: list[Host] = []


@contextmanager
def fresh_node() -> Iterator[UringNode]:
    """Run an empty node for the duration of the block.  Clients without endpoints connect to it."""
    refuse_windows("a test node")
    _idle_hosts[:] = [each for each in _idle_hosts if each.is_usable]
    host = _idle_hosts.pop() if _idle_hosts else Host()
    endpoint, etcd = host.ask("create")
    try:
        with redirected_to(endpoint):
            try:
                yield UringNode(endpoint, etcd, host)
            finally:
                time_travel.forget(TestNode(endpoint, etcd))
    finally:
        if host.is_usable:
            host.ask("remove")
            _idle_hosts.append(host)


@frozen
class UringNode:
    """An empty node for one test, which can also simulate elapsed time, lost locks and outages.

    Get one from pytest's ``uring_node`` fixture, Django's ``UringMixin`` or :func:`fresh_node`.

    Before and after each test, the fixture closes the clients that use the node, and stops their
    workers.  A client ignores the node if the test sets ``URING_ENDPOINTS`` before creating it.

    :ivar endpoint: The ``host:port`` for uring clients.
    :ivar etcd: The ``host:port`` for etcd clients.
    """

    endpoint: str
    etcd: str
    _host: Host

    def advance(
        self, delta: timedelta | float = 0, *, timeout: float | timedelta = 30, **units: float
    ) -> Any:
        """Advance the clock of this process's schedules and timers, and wait for due jobs to run.

        Only clients that use this node are affected.

        Pass a number of seconds, a ``timedelta``, or timedelta's keyword arguments, as in
        ``advance(days=1)``.  In an asyncio or a Twisted test, await the result.  Raises
        TimeoutError if jobs are still due after ``timeout`` seconds.

        If the clock jumps past several due times, the schedule's ``missed`` option decides which of
        them run.  To run a failed job's retries, call this once for each retry.
        """
        seconds = delta.total_seconds() if isinstance(delta, timedelta) else delta
        seconds = check_seconds("the time to advance", seconds + timedelta(**units).total_seconds())
        timeout = check_seconds("timeout", timeout)
        node = TestNode(self.endpoint, self.etcd)
        return _without_blocking_jobs(node, partial(_advance, node, seconds, timeout))

    def take_away(self, lock_name: str) -> None:
        """Make the current holders of a lock, or the leader of an election, lose it.

        This revokes their leases.  Raises NotFound if nobody holds ``lock_name``.
        """
        with Client(self.endpoint) as client:
            queue = queue_of(lock_name, client.keys(f"{lock_name}/"))
            if not queue:
                raise NotFound(f"nobody holds the lock {lock_name!r}")
            for item in holders_of(queue):
                client.revoke(item.lease)

    def expire_worker(self, ring: str, worker: str) -> None:
        """Make a ring's worker lose its lease, as if it had been cut off from the cluster.

        The worker joins again by itself.  Once ``ring.wait()`` has returned, the ``serving`` blocks
        that were open will end with LockLost.  Raises NotFound if no such worker is running.
        """
        with Client(self.endpoint) as client:
            state = run(client._core.ring(ring)._calls.read())
            if worker not in state.processes:
                raise NotFound(f"the ring {ring!r} has no running worker {worker!r}")
            client.revoke(state.processes[worker].lease)

    @contextmanager
    def unreachable(self) -> Iterator[None]:
        """Return a context manager that simulates an outage.

        The node is stopped for the duration of the block, and then restarted with its data intact.
        """
        self._host.ask("stop")
        try:
            yield
        finally:
            self._host.ask("start")


def _without_blocking_jobs(node: TestNode, wait: Callable[[], None]) -> Any:
    """Call ``wait`` in another thread if this one has to run the due jobs."""
    reactor: Any = sys.modules.get("twisted.internet.reactor")
    with suppress(RuntimeError):  # no event loop is running
        # Twisted's coroutines can run in an asyncio loop too, but not as tasks.
        if asyncio.current_task() is not None or reactor is None:
            return asyncio.to_thread(wait)
    if reactor is None:
        return wait()
    from twisted.internet.defer import succeed
    from twisted.internet.threads import deferToThread
    from twisted.python.threadable import isInIOThread

    has_jobs = any(
        node.serves(each._context) and getattr(each._context.runtime, "reactor", None) is reactor
        for each in list(time_travel.workers)
    )
    # trial runs the reactor only once the test waits for something.
    if has_jobs and (isInIOThread() or not reactor.running):  # type: ignore[no-untyped-call]
        return deferToThread(wait)
    wait()
    return succeed(None)  # a test can await it, although it has no worker yet


def _advance(node: TestNode, seconds: float, timeout: float) -> None:
    """Move the job clock forward, and wait for the jobs that become due."""
    deadline = monotonic() + timeout

    def workers() -> dict[Worker, InLoop]:
        everyone = list(time_travel.workers.items())
        return {
            it: loop for it, loop in everyone if node.serves(it._context) and not it.is_stopping
        }

    def wait_for(is_done: Callable[[Worker, KeyCalls], Awaitable[bool]]) -> None:
        # A running job can create due work for a worker that this loop has already checked.  All
        # workers must therefore be idle in several consecutive passes.
        quiet_rounds = 0
        while quiet_rounds < QUIET_ROUNDS:
            busy = [each._title for each in workers() if not run(is_done(each, client._core))]
            if any(each.is_relaying_to(node) for each in list(time_travel.outboxes)):
                busy.append("changes in the outbox")
            quiet_rounds = 0 if busy else quiet_rounds + 1
            if busy and monotonic() > deadline:
                raise TimeoutError(f"after {timeout:g} s, these are still due: {', '.join(busy)}")
            for pause in pauses or [time.sleep]:
                pause(POLL_SECONDS if busy else 0)

    with Client(node.endpoint) as client, ExitStack() as stack:
        pauses = [stack.enter_context(each()) for each in time_travel.inline_workers]
        wait_for(lambda worker, calls: worker._is_stored(calls))
        time_travel.offsets[node] = time_travel.offsets.get(node, 0) + seconds
        for worker, in_loop in workers().items():
            in_loop(worker._wake)
        wait_for(lambda worker, calls: worker._is_idle(calls))
