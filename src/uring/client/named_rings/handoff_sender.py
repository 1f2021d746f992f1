"""The sending end of a handoff, which moves vnodes to another worker.

:class:`Handoffs` decides which vnodes are sent next, and how many at a time.  A :class:`Transfer`
is one attempt to hand such a batch over.  ``handoff_receiver.py`` has the other end.

A batch is sized from the previous one.  If it takes too long, it leaves its remaining vnodes to the
next batch.  After a failure, a vnode gets twice the timeouts, so that a slow vnode succeeds
eventually.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial

from uring.client.errors import RETRY_SECONDS
from uring.client.named_rings.gates import DrainPolicy, Drains
from uring.client.named_rings.resources import Resources, Session
from uring.client.named_rings.storage import quiet_check_of
from uring.client.named_rings.tasks import Retries
from uring.client.workers.channel import BATCH_MAX, Accepted, Channel, End, Offer, Received
from uring.client.workers.errors import StepFailed
from uring.client.workers.handshake import TRANSFER, connect
from uring.core.recipes.problems import STUCK_HANDOFF
from uring.core.recipes.rings.copies import CopyState
from uring.core.recipes.rings.fields import ID_BYTES
from uring.core.recipes.rings.state import Parties, RingState
from uring.errors import UringError

CLOSED_SECONDS = 0.2
"""How long sending a batch should take.  Requests for its vnodes wait meanwhile."""
CLOSED_SECONDS_MAX = 1.0
"""The limit on the time planned for sending a batch of vnodes, whose requests wait meanwhile."""
OVERRUN_MAX = 2
"""Once sending a batch has taken this many times as long as planned, the rest of it is put off."""
GROWTH_MAX = 16
"""The largest factor by which the number of vnodes allowed in one transfer grows at a time."""
STALL_SECONDS = 8.0
"""How long the transfer of a single vnode may make no progress.  Each failure doubles this."""
BATCH_STALL_SECONDS = 2.0
"""How long a transfer of several vnodes may make no progress.  It is short, so that one vnode
cannot block the others."""
SLOT_SECONDS = 1.0
"""How long a transfer may wait for its vnodes to fall idle before it stops counting towards the
limit on simultaneous transfers, so that another one can start."""


def create_drain_policy(resources: Resources) -> DrainPolicy:
    if resources.hooks is not None:
        return resources.hooks.create_drain_policy(resources)
    problems = resources.problems(STUCK_HANDOFF, "stuck")
    return Drains(resources.gates, problems, resources.runtime.seconds)


class Handoffs:
    """Sends vnodes in batches, which share their disk syncs and their requests to the cluster.

    A vnode that has failed is retried alone, and only when no other vnode is ready.  After a whole
    transfer has failed, all vnodes for its target are treated like that, until a transfer succeeds.
    """

    def __init__(self, resources: Resources) -> None:
        self._resources = resources
        self._problems = resources.problems(STUCK_HANDOFF, "stuck")
        self._retries = Retries(resources.runtime, self._problems)
        self._drains = create_drain_policy(resources)
        self._restarts = Restarts()
        self._outgoing: dict[int, None] = {}
        self._transfers: dict[Transfer, str] = {}
        """The running transfers, each with the name of its target."""
        self._active: set[Transfer] = set()
        """The transfers that count towards ``parallel``, the limit on simultaneous transfers."""
        self._drained = 0
        """How many transfers are ready to send, but wait for the limit on simultaneous ones."""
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
        """Start transfers for the vnodes that must move, up to the limit on simultaneous ones."""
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
            resources.vnode_tasks.start(batch, partial(self._run, session, transfer, target, batch))

    def _withdraw_reports_of_dead_targets(self, state: RingState) -> None:
        """Withdraw the problem reports about transfers whose target worker has died."""
        # The cluster already reports the dead worker, which is the cause.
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
            if slot != session.slot
            and name in state.processes
            and self._is_reachable(name)
            and resources.may_send_to(state.processes[name].lease)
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
        """Return whether a transfer to the worker ``target`` may start now."""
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
        """Retry sending a closed vnode once writes to its files stop.  Return it if it was sent."""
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
        """Wait for writes to the vnode's files to stop, and return whether they have in time."""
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
        """Drain a transfer's vnodes for up to ``seconds``.  If that is slow, let others run."""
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


# -- one transfer ----------------------------------------------------------------------------------


class Transfer:
    """One attempt to hand over some served vnodes, which the caller has claimed.

    It never reopens a gate that it has closed.  Afterwards, the ``Reconciler`` opens or drops each
    vnode, depending on who owns it then.
    """

    def __init__(
        self, resources: Resources, session: Session, target: str, numbers: Sequence[int]
    ) -> None:
        state = session.state
        self.failed: dict[int, str] = {}
        """Why each vnode that was left out of the transfer could not be sent."""
        self.quiet_checks: dict[int, Callable[[], bool]] = {}
        """The vnodes that could not be sent because their files were being written to, each with a
        function that returns whether the writes have stopped."""
        self._resources = resources
        self._session = session
        self.address = state.processes[target].address
        self._instance = state.members[target].instance
        self._parties = Parties(
            resources.name, session.lease.id, target, state.processes[target].lease
        )
        self._generations = {number: state.vnodes[number].generation for number in numbers}
        self._channel = Channel(resources.runtime)
        self._id = resources.runtime.random_bytes(ID_BYTES).hex()
        self._closed: set[int] = set()

    @property
    def is_pointless(self) -> bool:
        """Whether this handoff can no longer be committed, as after a lost lease."""
        generations = self._generations.items()
        may_commit = partial(self._parties.may_commit, self._session.state)
        return not (self._session.is_active and all(may_commit(*each) for each in generations))

    def abort_if_pointless(self) -> None:
        if self.is_pointless:
            loser = "the target" if self._session.is_active else "this worker"
            self._channel.abort(f"{loser} has lost its lease, or the ring was suspended")

    def close(self) -> None:
        self._channel.abort()

    async def connect(self) -> None:
        resources = self._resources
        # Do not close any gate if the copy state that opens it again could not be written.
        await resources.stored_state.sync()
        resources.network.trust(resources.context.ca)
        await connect(
            resources.runtime,
            resources.network,
            self.address,
            self._channel,
            secret=self._session.secret,
            ring=resources.ring,
            parties=self._parties,
            purpose=TRANSFER,
        )

    async def reconnect(self) -> None:
        """Open a new connection to the target, to start the transfer again from the beginning."""
        self._channel = Channel(self._resources.runtime)
        self.failed.clear()
        self.quiet_checks.clear()
        self.abort_if_pointless()
        await self.connect()

    async def offer(self, attempt: int, patience: float, drain_seconds: float) -> None:
        channel = self._channel
        channel.patience = patience
        channel.send(Offer(attempt, self._generations, patience + drain_seconds, self._id))
        self._note_failures((await channel.receive(Accepted)).refused)

    @contextmanager
    def draining(self) -> Iterator[None]:
        """Drain the transfer's vnodes in this context.  On exit, reopen those not yet closed."""
        resources = self._resources
        numbers = self._remaining()
        for number in numbers:
            resources.gates.drain(number)
        resources.changes.wake()  # waiting blocks may have become urgent
        try:
            yield
        finally:
            for number in numbers:
                resources.gates.reopen(number)
            resources.changes.notify()

    async def close_gates(self, seconds: float) -> bool:
        """Close each gate once it has drained.  Return False if ``seconds`` pass first."""
        gates = self._resources.gates

        def is_over() -> bool:
            self._closed.update([each for each in self.undrained if gates.close_if_drained(each)])
            return not any(map(gates.is_draining, self.undrained)) or bool(self._channel.error)

        has_ended = await self._resources.changes.until(is_over, seconds)
        if self._channel.error:
            raise StepFailed(self._channel.error)
        return has_ended

    @property
    def undrained(self) -> list[int]:
        return [number for number in self._remaining() if number not in self._closed]

    async def send(self, time_limit: float) -> list[int]:
        """Send the drained vnodes, and return those that the target has stored durably.

        Requests for all of them wait meanwhile.  So that those do not time out, the vnodes that are
        not begun within ``time_limit`` seconds are left for a later transfer.
        """
        seconds = self._resources.runtime.seconds
        channel = self._channel
        deadline = seconds() + time_limit
        for number in sorted(self._remaining()):
            if number in self._closed and seconds() < deadline:
                await self._dump(number)
            else:
                del self._generations[number]
        channel.send(End(self._remaining()))
        self._note_failures((await channel.receive(Received)).failed)
        return self._remaining()

    def _remaining(self) -> list[int]:
        return [number for number in self._generations if number not in self.failed]

    def _note_failures(self, reasons: dict[int, str]) -> None:
        for number in self._remaining():
            if number in reasons:
                self.failed[number] = f"at the target, {reasons[number]}"

    async def _dump(self, number: int) -> None:
        channel = self._channel
        emit = partial(channel.send_piece, number)
        dumping = self._resources.storage.dump(number, emit, channel.note_progress)
        await channel.until(
            lambda: dumping.is_done, lambda: "the target" if channel.is_full else "dump"
        )
        if dumping.error is not None:
            self.failed[number] = str(dumping.error)
            if is_quiet := quiet_check_of(dumping.error):
                self.quiet_checks[number] = is_quiet

    async def commit(self, numbers: Sequence[int], on_error: Callable[[str], None]) -> None:
        """Ask the cluster to make the target the owner, and return once the outcome is final.

        An unanswered request could take effect at any later time.  It is therefore retried until
        the ring's state shows that it has taken effect, or that it never will.
        """
        resources = self._resources
        vnodes = [(number, self._generations[number]) for number in numbers]
        copy_states = {
            it: CopyState("sent", generation, self._instance, self._id) for it, generation in vnodes
        }
        await resources.stored_state.save(copy_states)
        while True:
            self._session.check()
            # Only an upgraded ring lists the copy, and only its nodes are sure to know the field.
            fields = {"transfer": self._id} if self._session.state.lists_copies else {}
            try:
                await resources.calls.step(
                    "CommitHandoffs", parties=self._parties, vnodes=vnodes, **fields
                )
            except UringError as error:
                on_error(f"the new owner cannot be recorded: {error}")
            with suppress(UringError):
                state = await self._session.read()
                if not any(self._parties.may_commit(state, *each) for each in vnodes):
                    return
            await resources.runtime.sleep(RETRY_SECONDS)


# -- how long a vnode stays closed if its files are in use -----------------------------------------
#
# A backup tool such as Litestream writes shortly after each request.  If the vnode reopened between
# two attempts, steady traffic would make all of them fail.  But the files may also be in use for
# good, so a vnode that has waited in vain is then served for much longer than it was closed.

QUIET_SECONDS = 0.25
"""How long a vnode's files must be unchanged before another attempt to send them."""
LONG_SECONDS = 8.0
"""How long a vnode may stay closed to wait for writes to its files to stop.  That leaves time to
send it before the waiting requests time out, after ten seconds."""
SHORT_SECONDS = 3.0
LONG_INTERVAL_SECONDS = 60.0
"""The minimum time between two long waits for writes to a vnode's files to stop.  The vnode is
closed during such a wait, so the attempts to send it in between wait only briefly."""
SERVED_FACTOR = 3


class Restarts:
    def __init__(self) -> None:
        self._long_wait_at: dict[int, float] = {}

    def deadline(self, number: int, closed_at: float) -> float:
        """Return the time at which a handoff gives up waiting for writes to a vnode to stop."""
        if closed_at < self._long_wait_at.get(number, -math.inf) + LONG_INTERVAL_SECONDS:
            return closed_at + SHORT_SECONDS
        return closed_at + LONG_SECONDS

    def fail(self, number: int, closed_at: float, now: float) -> float:
        """Note that ongoing writes kept a vnode from being sent.  Return the delay of its retry."""
        if now >= closed_at + LONG_SECONDS:
            self._long_wait_at[number] = now
        return SERVED_FACTOR * (now - closed_at)

    def forget(self, number: int) -> None:
        self._long_wait_at.pop(number, None)
