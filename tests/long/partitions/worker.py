"""One worker process.  Its parent has imported all modules, and forks it."""

import asyncio
import ctypes
import logging
import os
import random
import signal
import sys
import threading
import time
import zlib
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.task import deferLater

from tests.long.partitions.journal import JournalWriter, now
from tests.long.partitions.store import Store
from uring.client import Client, LockLost, Partition, sync
from uring.client import asyncio as for_asyncio
from uring.client.partitions import load_meter, load_reports
from uring.errors import UringError

JOB_SECONDS, PAUSE_SECONDS = 0.005, 0.25
"""The time that a job takes, and that between two jobs on one partition."""
LOAD_SECONDS = 1.0
FOR_EVER_SECONDS = 86_400
BLOCKED_SECONDS, SET_BACK_SECONDS = (0.2, 3.0), (0.5, 20.0)
SHIFT_SECONDS = 20
"""The time after which other partitions are the heavy ones."""
HEAVY_PERCENT, HEAVY_LOAD = 25, 4
"""No single partition is more than a worker's share, so that moves can make the load even."""


@define(frozen=True)
class Options:
    endpoints: list[str]
    directory: str
    count: int
    ttl: float
    name: str = ""
    argument: str = ""
    """Added to the command line, by which the keeper recognises a worker that has crashed."""
    members: int = 1
    """Workers in this process.  Each has a name and a journal of its own."""
    is_named: bool = False
    has_witness: bool = True
    does_jobs: bool = False
    kind: str = ""
    """The class of the client, one of KINDS; by default, it depends on the name."""
    balance: str = "count"
    sample_seconds: float = load_meter.SAMPLE_SECONDS
    """The time between two samples of the load; three of them make a report."""
    skew: float = 0.0
    """If not 0, the partitions have loads by Zipf's law with this exponent."""
    program: str = __name__
    """The module whose ``main`` is called with these options."""
    bad: int | None = None
    """The partition whose work ends the process."""


@define
class Work:
    """The work on one partition, and its options."""

    _sleep: Any
    _journal: JournalWriter
    _store: Store | None
    _options: Options

    async def run(self, part: Partition) -> None:
        begin = now()
        if not part.is_held:  # this process was paused since the client has called this function
            return
        self._journal.write(part.number, part.token, begin, begin)
        if part.number == self._options.bad:
            os._exit(1)
        if self._store is not None:
            await self._do_jobs(part, self._store)
        try:
            counted_at = begin
            while self._options.skew:
                await self._sleep(LOAD_SECONDS)
                seconds, counted_at = now() - counted_at, now()
                rate = (part.number + 1) ** -self._options.skew
                part.add_load(rate * seconds * random.uniform(0.8, 1.2))
            await self._sleep(FOR_EVER_SECONDS)
        finally:
            self._journal.write(part.number, part.token, begin, now())

    async def _do_jobs(self, part: Partition, store: Store) -> None:
        store.take_over(part.number, part.token)
        while True:
            begin = now()
            await self._sleep(JOB_SECONDS)
            end = now()
            if part.is_held:  # it was held at ``end``, even if this process was paused here
                self._journal.write(part.number, part.token, begin, end)
            store.add(part.number, part.token)
            luck = zlib.crc32(f"{int(end // SHIFT_SECONDS)}/{part.number}".encode()) % 101
            part.add_load(HEAVY_LOAD if luck < HEAVY_PERCENT else 1)
            await self._sleep(PAUSE_SECONDS)


@define
class Faults:
    """Faults that the worker causes itself when it gets a signal."""

    _reactor: Any
    _offset: float = field(default=0.0, init=False)

    def install(self) -> None:
        signal.signal(signal.SIGUSR1, self._block)
        signal.signal(signal.SIGUSR2, self._set_back)
        if self._reactor is not None:  # the timers of the others do not use the wall clock
            self._reactor.seconds = lambda: time.time() + self._offset

    def _block(self, *ignored: object) -> None:
        # Unlike time.sleep, this keeps the interpreter's lock, and so blocks all threads.
        ctypes.PyDLL(None).usleep(int(1e6 * random.uniform(*BLOCKED_SECONDS)))

    def _set_back(self, *ignored: object) -> None:
        self._offset -= random.uniform(*SET_BACK_SECONDS)


def _partitions(client: Any, options: Options, member: int) -> Any:
    name = f"{options.name}-{member}" if options.is_named else None
    return client.partitions(
        "jobs", options.count, ttl=options.ttl, worker=name, balance=options.balance
    )


def _journal(options: Options, member: int) -> JournalWriter:
    return JournalWriter(Path(options.directory), f"{options.name}-{member}")


def _store(options: Options) -> Store | None:
    return Store(Path(options.directory)) if options.does_jobs else None


async def _take_part(client: Any, sleep: Any, options: Options, member: int) -> None:
    work = Work(sleep, _journal(options, member), _store(options), options)
    while True:
        try:
            return await _partitions(client, options, member).run(work.run, stop_within=10)
        except UringError:  # no node could be reached at the beginning
            await sleep(PAUSE_SECONDS)


def _with_twisted(options: Options) -> None:
    from twisted.internet import reactor

    if options.does_jobs:
        Faults(reactor).install()
    client = Client(*options.endpoints)
    if not options.has_witness:
        client.witness = None

    def start() -> None:
        sleep = partial(deferLater, reactor)
        works = (
            Deferred.fromCoroutine(_take_part(client, sleep, options, member))
            for member in range(options.members)
        )
        gatherResults(works).addErrback(_failed)

    reactor.callWhenRunning(start)
    reactor.run()


def _with_asyncio(options: Options) -> None:
    if options.does_jobs:
        Faults(None).install()
    client = for_asyncio.Client(*options.endpoints)
    if not options.has_witness:
        client.witness = None

    async def work() -> None:
        members = range(options.members)
        await asyncio.gather(*(_take_part(client, asyncio.sleep, options, n) for n in members))

    asyncio.run(work())


def _with_threads(options: Options) -> None:
    if options.does_jobs:
        Faults(None).install()
    client = sync.Client(*options.endpoints)
    if not options.has_witness:
        client._core.witness = None

    def work(journal: JournalWriter, part: Any) -> None:
        async def sleep(seconds: float) -> None:
            if part.wait_lost(seconds):
                raise LockLost

        with suppress(StopIteration):  # the coroutine blocks, so its first step is its last
            Work(sleep, journal, _store(options), options).run(part).send(None)

    def take_part(member: int) -> None:
        own_work = partial(work, _journal(options, member))
        while True:
            try:
                return _partitions(client, options, member).run(own_work, stop_within=10)
            except UringError:
                time.sleep(PAUSE_SECONDS)

    others = [threading.Thread(target=take_part, args=(n,)) for n in range(1, options.members)]
    for thread in others:
        thread.start()
    take_part(0)  # in the main thread, it lets SIGTERM stop all of them
    for thread in others:
        thread.join()


KINDS = {"twisted": _with_twisted, "asyncio": _with_asyncio, "sync": _with_threads}


def main(options: Options) -> None:
    """Work until SIGTERM."""
    sys.orig_argv.append(options.argument)
    kind = options.kind or list(KINDS)[zlib.crc32(options.name.encode()) % len(KINDS)]
    logging.basicConfig(level=logging.ERROR)  # warnings about lost leases are expected
    load_meter.SAMPLE_SECONDS = load_reports.SAMPLE_SECONDS = options.sample_seconds
    KINDS[kind](options)


def _failed(failure: Any) -> None:
    print(failure.getTraceback(), file=sys.stderr, flush=True)
    os._exit(1)
