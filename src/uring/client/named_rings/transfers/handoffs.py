"""Decides which vnodes a worker sends next, and how many at a time.

A batch is sized from the previous one.  If it takes too long, it leaves its remaining vnodes to the
next batch.  After a failure, a vnode gets twice the timeouts, so that a slow vnode succeeds
eventually.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from uring.client.named_rings.membership.session import Session
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.tasks.retries import Retries
from uring.client.named_rings.transfers.drains import DrainPolicy, Drains
from uring.client.named_rings.transfers.restarts import QUIET_SECONDS, Restarts
from uring.client.named_rings.transfers.sender import Transfer
from uring.client.workers.channel import BATCH_MAX
from uring.client.workers.errors import StepFailed
from uring.core.recipes.problems import STUCK_HANDOFF
from uring.core.recipes.rings import RingState

CLOSED_SECONDS = 0.2
CLOSED_SECONDS_MAX = 1.0
"""How long sending a batch should take, because its vnodes are closed meanwhile."""
OVERRUN_MAX = 2
"""A batch ends early if it takes this many times as long."""
GROWTH_MAX = 16
"""A batch is at most this many times as large as the one from which its size was estimated."""
STALL_SECONDS = 8.0
"""How long the first attempt for a single vnode waits for progress."""
BATCH_STALL_SECONDS = 2.0
"""A batch gives up sooner, so that one vnode does not keep the others closed."""
SLOT_SECONDS = 1.0
"""How long a transfer that waits for open blocks or for quiet files counts towards ``parallel``."""


def create_drain_policy(resources: Resources) -> DrainPolicy:
    if resources.hooks is not None:
        return resources.hooks.create_drain_policy(resources)
    problems = resources.problems(STUCK_HANDOFF, "stuck")
    return Drains(resources.gates, problems, resources.runtime.seconds)


class Handoffs:
    """Sends vnodes in batches, which share their syncs, reads and commits.

    After a failure, a vnode is sent alone, and only when no other one is ready.  If a whole
    transfer has failed, the same goes for all vnodes of its target, until one of them arrives.
    """

    def __init__(self, resources: Resources) -> None:
        self._resources = resources
        self._problems = resources.problems(STUCK_HANDOFF, "stuck")
        self._retries = Retries(resources.runtime, self._problems)
        self._drains = create_drain_policy(resources)
        self._restarts = Restarts()
        self._outgoing: dict[int, None] = {}
        self._transfers: dict[Transfer, str] = {}
        """The target of each running transfer."""
        self._active: set[Transfer] = set()
        """The transfers that count towards ``parallel``."""
        self._drained = 0
        """The number of transfers that wait to become active again, with their vnodes closed."""
        self._batch_size = 1
        self._wanted_seconds = CLOSED_SECONDS
        self._attempts = 0

    def consider(self, number: int, is_outgoing: bool) -> None:
        if is_outgoing:
            self._outgoing[number] = None
        else:
            self._outgoing.pop(number, None)
            self._retries.forget(number)
            self._drains.forget(number)
            self._restarts.forget(number)
            if not self._outgoing:
                self._retries.clear()

    def next_retry(self, after: float) -> float:
        return min(self._retries.next_retry(after), self._drains.review(after))

    def clear(self) -> None:
        self._outgoing.clear()
        self._drains.clear()
        self._retries.clear()

    def start(self, session: Session) -> None:
        """Start as many transfers as ``parallel`` allows."""
        resources = self._resources
        self._withdraw_reports_of_dead_targets(session.state)
        if not resources.may_send:
            return
        while len(self._active) + self._drained < resources.options.parallel:
            target, batch = self._next_batch(session)
            if not batch:
                return
            transfer = Transfer(resources, session, target, batch)
            self._transfers[transfer] = target
            self._active.add(transfer)
            resources.claims.start(batch, partial(self._run, session, transfer, target, batch))

    def _withdraw_reports_of_dead_targets(self, state: RingState) -> None:
        """The nodes report a dead worker once.  A report from each sender would bury that cause."""
        for work in self._retries.failed():
            target = state.names.get(state.vnodes[work].target) if isinstance(work, int) else work
            if target not in state.processes:
                self._problems.resolve(work)

    def _next_batch(self, session: Session) -> tuple[str, list[int]]:
        resources = self._resources
        state = session.state
        ready = {
            slot: name
            for slot, name in state.names.items()
            if slot != session.slot and name in state.processes and self._is_reachable(name)
        }
        chosen = ""
        batch: list[int] = []
        retry: tuple[str, list[int]] = "", []
        for number in self._outgoing if ready else ():
            target = ready.get(state.vnodes[number].target)
            if target is None or not (
                resources.is_free(number) and resources.gates.is_open(number)
            ):
                continue
            if self._goes_alone(number) or self._retries.has_failed(target):
                if not retry[1] and self._is_due(number):
                    retry = target, [number]
            elif chosen in ("", target):
                chosen = target
                batch.append(number)
                if len(batch) == self._batch_size:
                    break
        return (chosen, batch) if batch else retry

    def _goes_alone(self, number: int) -> bool:
        return self._retries.has_failed(number) or self._drains.goes_alone(number)

    def _is_due(self, number: int) -> bool:
        return self._retries.is_due(number) and not self._drains.is_postponed(number)

    def _is_reachable(self, target: str) -> bool:
        """After a failed transfer, allow only one attempt at a time."""
        if not self._retries.has_failed(target):
            return True
        return self._retries.is_due(target) and target not in self._transfers.values()

    async def _run(
        self, session: Session, transfer: Transfer, target: str, batch: Sequence[int]
    ) -> None:
        try:
            with session.observed_by(transfer.abort_if_pointless):
                transfer.abort_if_pointless()
                await transfer.connect()
                await self._hand_over(transfer, target, batch)
            self._retries.forget(target)
        except StepFailed as error:
            text = f"transfers to {target!r} at {transfer.address} fail: {error}"
            self._retries.fail(target, text)
        finally:
            del self._transfers[transfer]
            self._active.discard(transfer)
            transfer.close()

    async def _hand_over(self, transfer: Transfer, target: str, batch: Sequence[int]) -> None:
        seconds = self._resources.runtime.seconds
        patience = BATCH_STALL_SECONDS
        if len(batch) == 1:
            patience = self._retries.patience(batch[0], STALL_SECONDS)
        drain_seconds = min(map(self._drains.patience, batch))
        pause = 0.0

        def fail(number: int, reason: str) -> None:
            # In a batch, most vnodes fail only because of one, which its own attempt will report.
            text = f"vnode {number} cannot be sent to {target!r}: {reason}"
            is_certain = seconds() - began >= STALL_SECONDS
            self._retries.fail(number, text, is_certain, pause)
            self._put_last(number)

        self._attempts += 1
        began = seconds()
        try:
            await transfer.offer(self._attempts, patience, drain_seconds)
            await self._drain(transfer, drain_seconds)
            closed_at = seconds()
            sent = await transfer.send(OVERRUN_MAX * self._wanted_seconds)
            # In a batch, waiting would keep the others closed.  The vnode's retry goes alone.
            if len(batch) == 1 and transfer.quiet_checks:
                sent = await self._send_when_quiet(transfer, batch[0], closed_at, patience)
                if not sent:
                    pause = self._restarts.fail(batch[0], closed_at, seconds())
            sent_at = seconds()
            for number, reason in transfer.failed.items():
                fail(number, reason)
            if sent:
                await transfer.commit(sent, partial(fail, sent[0]))
                self._resize(len(sent), sent_at - began, seconds() - sent_at)
        except StepFailed as error:
            self._batch_size = 1
            for number in batch:
                fail(number, transfer.failed.get(number) or str(error))
            raise

    async def _send_when_quiet(
        self, transfer: Transfer, number: int, closed_at: float, patience: float
    ) -> list[int]:
        """Keep a vnode closed, and send it again whenever its files are no longer in use."""
        deadline = self._restarts.deadline(number, closed_at)
        sent: list[int] = []
        while is_quiet := transfer.quiet_checks.get(number):
            transfer.close()  # the target would take the wait for a stall
            if not await self._wait_until_quiet(transfer, is_quiet, deadline):
                break
            await transfer.reconnect()
            self._attempts += 1
            await transfer.offer(self._attempts, patience, drain_seconds=0.0)
            sent = await transfer.send(math.inf)
        return sent

    async def _wait_until_quiet(
        self, transfer: Transfer, is_quiet: Callable[[], bool], deadline: float
    ) -> bool:
        """Return whether to send again.  During a long wait, let another transfer run instead."""
        resources = self._resources
        seconds = resources.runtime.seconds
        began = seconds()
        with suppress(OSError):  # the next dump will report it
            await resources.storage.in_thread(is_quiet)  # begins the first interval
            while seconds() < deadline and not transfer.is_pointless:
                await resources.runtime.sleep(QUIET_SECONDS)
                if await resources.storage.in_thread(is_quiet):
                    left = max(0.0, deadline - seconds())
                    return transfer in self._active or await self._become_active(transfer, left)
                if seconds() >= began + SLOT_SECONDS:
                    self._active.discard(transfer)
                    resources.changes.notify()
        return False

    async def _drain(self, transfer: Transfer, seconds: float) -> None:
        """Wait for the open blocks.  During a long wait, let another transfer run instead."""
        resources = self._resources
        # The sockets that the last attempt has closed may have returned while this one connected.
        if any(map(self._drains.is_postponed, transfer.undrained)):
            return
        with transfer.draining(), self._drains.draining(transfer.undrained):
            is_drained = await transfer.close_gates(min(seconds, SLOT_SECONDS))
            if not is_drained and seconds > SLOT_SECONDS:
                self._active.remove(transfer)
                resources.changes.notify()
                if await transfer.close_gates(seconds - SLOT_SECONDS):
                    await self._become_active(transfer)
            for number in transfer.undrained:
                self._put_last(number)

    async def _become_active(self, transfer: Transfer, timeout: float | None = None) -> bool:
        resources = self._resources
        parallel = resources.options.parallel
        self._drained += 1
        try:
            has_slot = await resources.changes.until(lambda: len(self._active) < parallel, timeout)
        finally:
            self._drained -= 1
        if has_slot:
            self._active.add(transfer)
        return has_slot

    def _put_last(self, number: int) -> None:
        """Let the other retries go first."""
        if number in self._outgoing:
            self._outgoing[number] = self._outgoing.pop(number)

    def _resize(self, size: int, send_seconds: float, commit_seconds: float) -> None:
        # With slow disks, even empty vnodes take long, and only larger batches help.
        self._wanted_seconds = min(max(CLOSED_SECONDS, 3 * commit_seconds), CLOSED_SECONDS_MAX)
        used = max(send_seconds / self._wanted_seconds, 1 / GROWTH_MAX)
        fitting = math.ceil(size / used)
        if used < 1:  # the batch may have been small for lack of vnodes
            fitting = max(fitting, self._batch_size)
        self._batch_size = min(fitting, BATCH_MAX)
