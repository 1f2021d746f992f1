"""The other processes of a ``SessionRouter``, which stay known until they are proved to be gone.

The cluster's list of workers is only a hint.  A process without a lease still has its sessions.
"""

import math
from collections.abc import Iterable

from attrs import define

from uring.client.context import Context
from uring.client.results import Item
from uring.client.routers.membership import Membership, has_placeholders
from uring.client.routers.owners import CONTACT_SECONDS, Forwarding, Peer
from uring.client.routers.refusal import EXITED, UNREACHABLE, Refusal
from uring.client.routers.tags import number_of
from uring.core.recipes.routers import Worker
from uring.errors import UringError
from uring.utils.runtime.base import Condition, Task

READ_SECONDS = 1.0
"""How long a request with an unknown tag waits for a cluster that does not respond."""
READ_PAUSE_SECONDS = 0.1
"""The pause between two reads of the list of workers, which limits the load from forged tags."""
REJOIN_SECONDS = 5.0
"""How long after an outage a new worker waits for the others to register, before it concludes that
an unknown tag's process is gone."""
REVIEW_SECONDS = 0.25


@define
class Process:
    peer: Peer
    is_stopping: bool = False
    """Whether the process is stopping or draining, so that it should get no new sessions."""
    read_at: float = -math.inf
    """When a direct query of the cluster found this process, or -inf once a watch event has."""
    probe: Task[None] | None = None


class KnownProcesses:
    def __init__(self, context: Context, membership: Membership, forwarding: Forwarding) -> None:
        self.by_tag: dict[str, Process] = {}
        self._runtime = context.runtime
        self._membership = membership
        self._forwarding = forwarding
        self._listed: set[str] = set()
        self._outage_at = -math.inf
        self._started_at = context.runtime.seconds()
        self._complete_at = math.inf
        """The time from which an unknown tag means that its process is gone.  It is infinite until
        the list of workers has first been read."""
        self._wanted_reads = 0
        self._begun_reads = 0
        self._finished_reads = 0
        self._read_wanted = Condition(context.runtime)

    def update(self) -> None:
        workers = self._membership.workers.values()
        self._listed = {worker.tag for worker in workers}
        for worker in workers:
            self._add(worker, -math.inf)
        self._note_list(self._membership.keys.values())

    def _add(self, worker: Worker, read_at: float) -> None:
        if worker.tag not in ("", self._membership.record.tag):
            peer = Peer(worker.process, number_of(worker.tag), worker.address)
            process = self.by_tag.setdefault(worker.tag, Process(peer))
            process.is_stopping = worker.is_stopping
            process.read_at = read_at

    # -- processes that are gone -------------------------------------------------------------------

    def note_outage(self) -> None:
        self._outage_at = self._runtime.seconds()

    def is_gone(self, tag: str, refusal: Refusal | None) -> bool:
        """Return whether the outcome of an attempt to reach a process shows that it is gone."""
        return refusal == EXITED or (refusal == UNREACHABLE and self.is_unlisted(tag))

    def is_unlisted(self, tag: str) -> bool:
        """Return whether the process with ``tag`` is not registered, even allowing for outages."""
        process = self.by_tag.get(tag)
        if process is None:
            return True
        if tag in self._listed:
            return False
        self._check_for_outage()
        # All workers may have lost their leases, and need time to register again.
        excused_at = max(self._outage_at, process.read_at)
        return self._runtime.seconds() >= excused_at + self._membership.ttl

    def _check_for_outage(self) -> None:
        lease = self._membership.held
        if lease is None or lease.seconds_left < lease.ttl / 2:
            self.note_outage()

    async def keep_probing(self) -> None:
        """Keep pinging the processes that are no longer registered, and forget the dead ones."""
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

    async def look_up(self, tag: str, deadline: float) -> bool:
        """Ask the cluster which process has ``tag``.  Return False if that remains uncertain."""
        membership = self._membership
        # The current read may have begun before that worker joined.
        wanted = self._begun_reads + 1
        self._wanted_reads = wanted
        self._read_wanted.notify()
        await membership.changed.until(
            lambda: self._finished_reads >= wanted or membership.error is not None
        )
        if self._complete_at < math.inf:
            seconds = min(self._complete_at, deadline) - self._runtime.seconds()
            await membership.changed.until(lambda: tag in self.by_tag, seconds)
        return tag in self.by_tag or self._complete_at <= deadline

    async def keep_reading(self) -> None:
        while True:
            await self._read_wanted.until(lambda: self._wanted_reads > self._finished_reads)
            self._begun_reads += 1
            try:
                await self._runtime.timeout(READ_SECONDS, self._read())
            except UringError, TimeoutError:
                self._begun_reads = self._wanted_reads  # nobody waits for a second failure
            self._finished_reads = self._begun_reads
            self._membership.changed.notify()
            await self._runtime.sleep(READ_PAUSE_SECONDS)

    async def _read(self) -> None:
        items = await self._membership.read_list()
        for worker in filter(None, map(Worker.of, items)):
            if worker.tag not in self.by_tag:
                self._add(worker, self._runtime.seconds())
        self._note_list(items)

    def _note_list(self, items: Iterable[Item]) -> None:
        """Decide from when on the list of workers can be trusted to be complete.

        After an outage or a restore, workers that have sessions need time to register again.
        """
        now = self._runtime.seconds()
        if self._complete_at == math.inf:
            is_recovering = now >= self._started_at + CONTACT_SECONDS or has_placeholders(items)
            self._complete_at = now + REJOIN_SECONDS if is_recovering else now
