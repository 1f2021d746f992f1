"""One asyncio worker.  The items are named by numbers, as partitions are in the journal."""

import asyncio
import json
import logging
import signal
import sys
from collections import Counter
from pathlib import Path

from tests.long.partitions.journal import JournalWriter, now
from uring.client import LockLost
from uring.client.asyncio import Client
from uring.client.transport.failover import Transport
from uring.errors import UringError

SAMPLE_SECONDS, SAMPLED = 0.25, 16
"""Every sixteenth item keeps noting that it is held, because a killed worker notes no end."""
CLEANUP_SECONDS = 0.02


class Worker:
    def __init__(self, options):
        self._options, self._directory = options, Path(options.directory)
        self._journal = JournalWriter(self._directory, options.name)
        self._held = {}
        self.requests = Counter()

    async def run(self):
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR1, self._write_state)
        client, options = Client(*self._options.endpoints), self._options
        sampling = asyncio.create_task(self._sample())
        while True:
            try:
                await client.assignments("bots", options.count, ttl=options.ttl).run(self._serve)
                return sampling.cancel()
            except UringError:  # no node could be reached at the beginning
                await asyncio.sleep(0.25)

    async def _serve(self, item):
        begin = now()
        if not item.is_held:  # this process was paused since the client called this function
            return
        self._held[item] = begin
        self._note(item, begin)
        try:
            await item.wait_lost()
        finally:
            if self._options.does_jobs:
                await self._clean_up(item)
            end = now()
            if item._part._is_valid():  # otherwise, the next holder need not wait for this one
                self._note(item, end)
            del self._held[item]

    async def _clean_up(self, item):
        """Take a moment, for which the next holder must wait, and try a late write."""
        await asyncio.sleep(CLEANUP_SECONDS)
        if item._part.is_held:  # so the item was changed or removed
            try:
                await item.put("late", item.name)
                outcome = "accepted"
            except LockLost:
                outcome = "refused"
            except UringError:
                outcome = "unanswered"
            with (self._directory / "late-writes").open("a") as file:
                file.write(f"{outcome}\n")

    def _note(self, item, end):
        self._journal.write(int(item.name), item.token, self._held[item], end)

    async def _sample(self):
        while self._options.does_jobs:
            await asyncio.sleep(SAMPLE_SECONDS)
            moment = now()
            for item in self._held:
                if not int(item.name) % SAMPLED and item.is_held:
                    self._note(item, moment)

    def _write_state(self):
        items = [(item.name, item.data) for item in self._held if item.is_held]
        path = self._directory / f"{self._options.name}.partial"
        path.write_text(json.dumps({"items": items, "requests": self.requests}))
        path.rename(path.with_suffix(".state"))


def main(options):
    sys.orig_argv.append(options.argument)
    logging.basicConfig(level=logging.ERROR)  # warnings about lost leases are expected
    signal.signal(signal.SIGUSR1, signal.SIG_IGN)  # until the loop handles it
    worker, attempt = Worker(options), Transport._attempt

    def counted(transport, request, *arguments):
        worker.requests[getattr(request, "name", "HTTP")] += 1
        return attempt(transport, request, *arguments)

    Transport._attempt = counted
    asyncio.run(worker.run())
