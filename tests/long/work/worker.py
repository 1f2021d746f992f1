"""One worker process, which the launcher forks.  worker.js does the same in JavaScript.

``argument`` lists its partition sets, each of which has a folder for journals.  A process with
several members saves no checkpoints.  The kind "command" becomes ``uring work``, for one set.
"""

import asyncio
import json
import logging
import os
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path

from attrs import asdict

from tests.long.partitions.journal import JournalWriter, now
from tests.support.programs import find, python
from uring.client import LockLost
from uring.client.asyncio import Client
from uring.errors import UringError

SAMPLE_SECONDS = 0.1
"""A killed worker notes no end, so each holder keeps noting that it is working."""
CLEANUP_SECONDS = 0.03
"""The time from a stop to the last checkpoint, for which the next holder must wait."""
KILL_AFTER_SECONDS = 0.4


def checkpoint_prefix(set_name, count):
    """All kinds of worker use the keys of ``uring work``."""
    kind, _, name = set_name.rpartition(":")
    return f"checkpoints/items/{name}/" if kind else f"checkpoints/partitions/{name}/{count}/"


class Work:
    def __init__(self, client, options, name):
        self._client, self._options, self._name = client, options, name
        self._worker, folder = f"{options.name}-0", Path(options.directory, name)
        self._journal = JournalWriter(folder, self._worker)
        self._notes = (folder / f"{self._worker}.checkpoints").open("a", buffering=1)

    async def run(self):
        client, options = self._client, self._options
        kind, _, name = self._name.rpartition(":")
        join = client.assignments if kind else client.partitions
        work = self._serve_item if kind else self._serve_partition
        while True:
            with suppress(UringError):  # no node could be reached at the beginning
                joined = join(name, options.count, ttl=options.ttl, worker=self._worker, grace=0)
                return await joined.run(work)
            await asyncio.sleep(0.25)

    async def _serve_item(self, item):
        await self._serve(item, int(item.name), item._part)

    async def _serve_partition(self, part):
        await self._serve(part, part.number, part)

    async def _serve(self, held, number, part):
        key = f"{checkpoint_prefix(self._name, self._options.count)}{number}"
        found = await self._client.get(key)
        begin = now()
        if not held.is_held:
            return
        note = partial(self._journal.write, number, held.token, begin)
        note(begin)
        print(number, held.token, "read", found or 0, file=self._notes)
        try:
            while self._options.does_jobs and not await held.wait_lost(SAMPLE_SECONDS):
                moment = now()
                if held.is_held:
                    note(moment)
            await held.wait_lost()
        finally:
            if self._options.does_jobs:
                await asyncio.sleep(CLEANUP_SECONDS)
            end = now()
            outcome = await self._save(held, key, part)
            if outcome != "expired":
                note(end)
            print(number, held.token, outcome, 0, file=self._notes)

    async def _save(self, held, key, part):
        while part._is_valid():
            try:
                await held.put(key, str(held.token))
                return "saved"
            except LockLost:
                return "refused" if part._is_valid() else "expired"
            except UringError:
                await asyncio.sleep(0.1)
        return "expired"


async def _work(options):
    async with Client(*options.endpoints) as client:
        await asyncio.gather(*(Work(client, options, it).run() for it in options.argument.split()))


def _exec_uring_work(options):
    kind, _, name = options.argument.rpartition(":")
    worker = f"{options.name}-0"
    path = Path(options.directory, options.argument, worker)
    words = ["-e", ",".join(options.endpoints), "work", "items" if kind else "partitions", name]
    words += [f"--count={options.count}", f"--ttl={options.ttl}", f"--worker={worker}", "--grace=0"]
    words += [f"--kill-after={KILL_AFTER_SECONDS}", "--"]
    words += python("-I", "-S", Path(__file__).with_name("command.py"), path)
    os.dup2(os.open(f"{path}.log", os.O_CREAT | os.O_WRONLY), 2)
    os.execv(sys.executable, python("-m", "uring", *words))


def main(options):
    if options.kind == "command":
        _exec_uring_work(options)
    if options.kind == "javascript":
        node = find("node")
        os.execv(node, [node, Path(__file__).with_suffix(".js"), json.dumps(asdict(options))])
    logging.basicConfig(level=logging.ERROR)  # warnings about lost leases are expected
    asyncio.run(_work(options))
