"""The other processes of a ``SessionRouter``, which stay known until they are proved to be gone.

The cluster's list of workers is only a hint.  A process without a lease still has its sessions.
"""

from __future__ import annotations

import math
from typing import TYPE_CHECKING

from attrs import define

from uring.client.routers.membership import Membership
from uring.client.routers.owners import Forwarding, Peer
from uring.client.routers.refusal import EXITED, UNREACHABLE, Refusal
from uring.client.routers.tags import number_of
from uring.core.recipes.routers import Worker
from uring.errors import UringError
from uring.utils.runtime.base import Condition, Task

if TYPE_CHECKING:
    from uring.client.context import Context

READ_SECONDS = 1.0
"""How long a request with an unknown tag waits for a cluster that does not respond."""
READ_PAUSE_SECONDS = 0.1
"""The pause between two reads of the list, which limits what forged tags cost the cluster."""
REVIEW_SECONDS = 0.25


@define
class Process:
    peer: Peer
    is_stopping: bool = False
    is_draining: bool = False
    read_at: int = 0
    """The revision of its record, if a read has found that before the watch did."""
    probe: Task[None] | None = None


class KnownProcesses:
    def __init__(self, context: Context, membership: Membership, forwarding: Forwarding) -> None:
        self.by_tag: dict[str, Process] = {}
        self.has_read_list = False
        self._runtime = context.runtime
        self._membership = membership
        self._forwarding = forwarding
        self._listed: set[str] = set()
        self._outage_at = -math.inf
        self._wanted_reads = 0
        self._begun_reads = 0
        self._finished_reads = 0
        self._read_wanted = Condition(context.runtime)
        self._read_finished = Condition(context.runtime)

    def update(self) -> None:
        """Take note of the workers that the cluster lists now."""
        workers = self._membership.workers.values()
        self._listed = {worker.tag for worker in workers}
        self.has_read_list |= self._membership.has_read_list
        for worker in workers:
            self._add(worker, 0)

    def _add(self, worker: Worker, read_at: int) -> None:
        if worker.tag not in ("", self._membership.record.tag):
            peer = Peer(worker.process, number_of(worker.tag), worker.address)
            process = self.by_tag.setdefault(worker.tag, Process(peer))
            process.is_stopping = worker.is_stopping
            process.is_draining = worker.is_draining
            process.read_at = read_at

    # -- processes that are gone -------------------------------------------------------------------

    def note_outage(self) -> None:
        self._outage_at = self._runtime.seconds()

    def is_gone(self, tag: str, refusal: Refusal | None) -> bool:
        """Return whether the outcome of an attempt to reach a process shows that it is gone."""
        return refusal == EXITED or (refusal == UNREACHABLE and self._is_surely_unlisted(tag))

    def _is_surely_unlisted(self, tag: str) -> bool:
        process = self.by_tag.get(tag)
        if process is None:
            return True
        if tag in self._listed or process.read_at > self._membership.revision:
            return False
        self._check_for_outage()
        # All workers may have lost their leases, and need time to register again.
        return self._runtime.seconds() >= self._outage_at + self._membership.ttl

    def _check_for_outage(self) -> None:
        lease = self._membership.held
        is_overdue = lease is None or lease.seconds_left < lease.ttl / 2
        if is_overdue and self.by_tag:
            self.note_outage()

    async def keep_probing(self) -> None:
        """Forget the processes that are gone, even if no request asks for them."""
        try:
            while True:
                await self._runtime.sleep(REVIEW_SECONDS)
                self._check_for_outage()
                for tag, process in list(self.by_tag.items()):
                    if tag not in self._listed and (process.probe is None or process.probe.is_done):
                        process.probe = self._runtime.start(self._probe(tag, process.peer))
        finally:
            for process in self.by_tag.values():
                if process.probe is not None:
                    process.probe.cancel()

    async def _probe(self, tag: str, peer: Peer) -> None:
        refusal = await self._forwarding.probe(peer)
        if self.is_gone(tag, refusal) and tag not in self._listed:
            del self.by_tag[tag]
            self._forwarding.cut(peer.lease)

    # -- unknown tags ------------------------------------------------------------------------------

    async def refresh(self) -> None:
        """Wait for a read of the list that begins after this call, or for any read that fails."""
        wanted = self._begun_reads + 1
        self._wanted_reads = wanted
        self._read_wanted.notify()
        seconds = 2 * (READ_SECONDS + READ_PAUSE_SECONDS)
        await self._read_finished.until(lambda: self._finished_reads >= wanted, seconds)

    async def keep_reading(self) -> None:
        while True:
            await self._read_wanted.until(lambda: self._wanted_reads > self._finished_reads)
            self._begun_reads += 1
            try:
                await self._runtime.timeout(READ_SECONDS, self._read())
            except (UringError, TimeoutError):
                self._begun_reads = self._wanted_reads
            self._finished_reads = self._begun_reads
            self._read_finished.notify()
            await self._runtime.sleep(READ_PAUSE_SECONDS)

    async def _read(self) -> None:
        for item in await self._membership.read_list():
            worker = Worker.of(item)
            if worker is not None and worker.tag not in self.by_tag:
                self._add(worker, item.revision)
        self.has_read_list = True
