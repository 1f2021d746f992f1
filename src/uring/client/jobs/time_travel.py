"""Lets a test move the clock of the schedules and timers that use the test's node."""

import re
from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import NamedTuple, Protocol
from weakref import WeakKeyDictionary, WeakSet

from uring.client.calls.keys import KeyCalls
from uring.client.context import Context
from uring.client.context_managers import InLoop


class TestNode(NamedTuple):
    """The two ``host:port`` addresses of a test's node: for uring's API and for the etcd API."""

    endpoint: str
    etcd: str

    def serves(self, context: Context) -> bool:
        """Return whether the client with this ``context`` is connected to this node.

        Only such clients follow the test's clock.  Clients of other clusters keep the real time.
        """
        given = context.configuration
        own = self.endpoint if given.etcd is None else self.etcd
        addresses = given.endpoints if given.etcd is None else re.split("[/@,?]", given.etcd)
        return own in (each.replace("localhost:", "127.0.0.1:") for each in addresses)


class Worker(Protocol):
    _context: Context

    @property
    def _title(self) -> str: ...
    @property
    def is_stopping(self) -> bool: ...
    async def _is_stored(self, calls: KeyCalls) -> bool: ...
    async def _is_idle(self, calls: KeyCalls) -> bool: ...
    def _wake(self) -> None: ...


class Outbox(Protocol):
    def is_relaying_to(self, node: TestNode) -> bool: ...


outboxes: WeakSet[Outbox] = WeakSet()
"""The background outbox relays whose rows a test's ``advance()`` must wait for."""
workers: WeakKeyDictionary[Worker, InLoop] = WeakKeyDictionary()
"""Maps each running worker to a thread-safe function that schedules a call in its event loop."""
inline_workers: list[Callable[[], AbstractContextManager[Callable[[float], object]]]] = []
"""Workers whose jobs run in the test's own thread, and only while the test advances the clock.
Each entry is a factory for a context manager, which yields a function.  Calling that function runs
one job, waiting up to the given number of seconds for a job to become due.
"""
offsets: dict[TestNode, float] = {}
"""For each test node, the number of seconds by which its clients' job clock has been moved."""


def forget(node: TestNode) -> None:
    """Keep a finished test's clock and unrelayed rows from affecting the next test."""
    offsets.pop(node, None)
    outboxes.difference_update([each for each in list(outboxes) if each.is_relaying_to(node)])


def job_time(context: Context) -> float:
    """Return the Unix time used to decide which jobs are due, including any test offset."""
    now = context.runtime.wall_time()
    if offsets:
        now += sum(seconds for node, seconds in list(offsets.items()) if node.serves(context))
    return now


def now_ms(context: Context) -> int:
    """Return the job clock's current time, in milliseconds since the Unix epoch."""
    return int(job_time(context) * 1000)
