"""Receives vnodes from the worker that owns them.  ``handoff_sender.py`` has the other end.

The sender deletes its copy once this worker says that it has the data, and either process can
crash, or be paused, between any two steps.  So the receiver makes each step durable before it tells
the sender, and deletes nothing that might be the last copy:

1. It checks the offer against a state that was read after the offer had arrived.  A watched state
   could be too old to show that the sender has lost the vnode.
2. It marks the vnodes "arriving" before it touches their data.  After a crash, a partial copy then
   cannot be mistaken for a complete one.
3. It drops what an earlier attempt has left, because loading only adds data.
4. It loads the pieces, and lets the storage verify them.
5. It marks the vnodes "received" before it replies.  The sender commits after that reply, so a
   restarted receiver must know that it may be the owner, and that its copy is complete.

The receiver does not decide the outcome, and opens nothing here.  The cluster records the sender's
commit, and ``copies.py`` then serves or drops the copy.  A fault of one vnode fails only that
vnode, so that it cannot hold up the rest of its batch.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from attrs import define, field

from uring.client.named_rings import rules
from uring.client.named_rings.resources import LocalVnodes, Session
from uring.client.workers.channel import (
    BATCH_MAX,
    HANDSHAKE_SECONDS,
    Accepted,
    Channel,
    End,
    Hello,
    Loaded,
    Offer,
    Piece,
    Received,
    frame_size,
)
from uring.client.workers.errors import SessionEnded, StepFailed
from uring.client.workers.port import WRONG_ADDRESS, ConnectionHandler
from uring.core.recipes.rings.copies import CopyState
from uring.core.recipes.rings.state import Parties
from uring.utils.runtime.base import Task

BUSY_SECONDS = 1.0
"""How long an incoming transfer waits for other tasks and blocks to let go of its vnodes."""


class TransferService:
    """Handles the connections on the worker's port over which other workers send vnodes."""

    def __init__(
        self, ring: str, worker: str, vnodes: LocalVnodes, get_session: Callable[[], Session | None]
    ) -> None:
        self._identity = ring, worker
        self._vnodes = vnodes
        self._get_session = get_session
        self._attempts: dict[int, tuple[int, int]] = {}
        """The newest transfer accepted for each vnode, as the sender's lease and its attempt
        number.  An older attempt that arrives late is refused."""

    async def handler_for(self, hello: Hello) -> ConnectionHandler:
        parties = hello.parties
        if (hello.ring, parties.receiver) != self._identity:
            raise StepFailed(WRONG_ADDRESS)
        # The sender may have learnt of this worker's join before the worker itself has.
        await self._vnodes.changes.until(self._get_session, HANDSHAKE_SECONDS / 2)
        session = self._get_session()
        if session is None or session.lease.id != parties.receiver_lease:
            raise SessionEnded
        return ConnectionHandler(session.secret, partial(self._receive, session, parties))

    async def _receive(self, session: Session, parties: Parties, channel: Channel) -> None:
        await IncomingTransfer(self._vnodes, session, parties, channel, self._attempts).run()


@define(eq=False)
class IncomingTransfer:
    """One incoming transfer, from a sender that has been authenticated."""

    _vnodes: LocalVnodes
    _session: Session
    _parties: Parties
    _channel: Channel
    _attempts: dict[int, tuple[int, int]]
    _generations: dict[int, int] = field(factory=dict, init=False)
    _failed: dict[int, str] = field(factory=dict, init=False)
    """The reason for each vnode that was refused, or whose storage call has failed."""

    async def run(self) -> None:
        vnodes = self._vnodes
        offer = await self._channel.receive(Offer)
        numbers = list(offer.generations)
        size = len(vnodes.stored_state.copy_states)
        if len(numbers) > BATCH_MAX or not all(0 <= number < size for number in numbers):
            raise StepFailed("the offer has too many vnodes, or unknown ones")
        self._channel.patience = 2 * offer.patience
        await vnodes.changes.until(lambda: all(map(self._is_idle, numbers)), BUSY_SECONDS)
        claimed = [number for number in numbers if self._is_idle(number)]
        for number in set(numbers).difference(claimed):
            self._failed[number] = self._why_busy(number)
        # From here on, no other task of this worker drops, opens or sends these vnodes.
        vnodes.vnode_tasks.claim(claimed)
        try:
            with self._session.observed_by(self._abort_if_pointless):
                await self._receive(offer, claimed)
        finally:
            vnodes.vnode_tasks.release(claimed)

    def _is_idle(self, number: int) -> bool:
        gates = self._vnodes.gates
        return self._vnodes.is_free(number) and gates.is_idle(number) and not gates.is_open(number)

    def _why_busy(self, number: int) -> str:
        method = self._vnodes.storage.busy.get(number)
        return "the vnode is still in use" if method is None else f"{method} has not returned"

    def _abort_if_pointless(self) -> None:
        """Close the connection if the sender can no longer commit the handoff."""
        # Without this, a silent sender would keep the vnodes claimed.
        state = self._session.state
        may_commit = all(self._parties.may_commit(state, *it) for it in self._generations.items())
        if not (self._session.is_active and may_commit):
            self._channel.abort()

    async def _receive(self, offer: Offer, claimed: Sequence[int]) -> None:
        """Receive and store the vnodes of a sender's offer that this transfer has ``claimed``."""
        channel = self._channel
        state = await self._session.read()
        if not self._parties.are_alive(state):
            raise StepFailed("the sender has lost its lease")
        self._accept(offer, claimed)
        sender = state.members[self._parties.sender].instance
        await self._clear(sender)
        channel.send(Accepted(self._failed))
        end = await self._load_pieces()
        await self._finish_loading(end.complete)
        complete = self._intact(end.complete)
        await self._mark_received(complete, sender, offer.transfer)
        channel.send(Received(self._failed))
        self._vnodes.vnode_tasks.stop_expecting(self._generations.keys() - complete.keys())
        # Requests for these vnodes wait here until the sender has committed, or has given up.
        with suppress(StepFailed):
            await channel.next_frame()

    def _accept(self, offer: Offer, claimed: Sequence[int]) -> None:
        for number in claimed:
            if reason := self._refusal(offer, number):
                self._failed[number] = reason
            else:
                self._generations[number] = offer.generations[number]
                self._attempts[number] = self._parties.sender_lease, offer.attempt
        self._vnodes.vnode_tasks.expect(self._generations)

    async def _clear(self, sender: str) -> None:
        vnodes = self._vnodes
        arriving = {
            number: CopyState("arriving", generation, sender)
            for number, generation in self._generations.items()
        }
        await vnodes.give_up(self._session, arriving)
        for number in self._generations:
            await self._call(number, partial(vnodes.storage.drop, number))

    async def _mark_received(self, complete: Mapping[int, int], sender: str, transfer: str) -> None:
        # While both processes live, the commit can still come, so the rules must keep these copies.
        self._session.note_received(complete, self._parties)
        is_kept_by_sender = self._session.state.lists_copies
        await self._vnodes.stored_state.save(
            {
                number: CopyState("received", generation, sender, transfer, is_kept_by_sender)
                for number, generation in complete.items()
            }
        )

    def _refusal(self, offer: Offer, number: int) -> str:
        state = self._session.state
        vnode = state.vnodes[number]
        lease, attempt = self._attempts.get(number, (0, 0))
        if not state.is_owner(self._parties.sender, number, offer.generations[number]):
            return "the vnode has another owner"
        if vnode.target != self._session.slot:
            return "the vnode has another target"
        # The copy from a newer attempt may be about to be committed, and must not be overwritten.
        if lease == self._parties.sender_lease and offer.attempt <= attempt:
            return "a newer attempt has arrived"
        if not rules.may_delete(self._vnodes.situation(self._session, number)):
            return "a rival copy of the vnode is in the way"
        return ""

    async def _load_pieces(self) -> End:
        channel = self._channel
        while isinstance(frame := await channel.next_frame(), Piece):
            if self._intact([frame.vnode]):
                await self._call(frame.vnode, partial(self._vnodes.storage.load, *frame))
            reason = self._failed.get(frame.vnode)
            failure = None if reason is None else (frame.vnode, reason)
            channel.send(Loaded(frame_size(frame.data), failure))
        if not isinstance(frame, End):
            raise StepFailed(f"the sender has sent {type(frame).__name__} instead of a piece")
        return frame

    async def _finish_loading(self, numbers: Sequence[int]) -> None:
        storage = self._vnodes.storage
        for number in self._intact(numbers):
            if number in storage.link.last_steps:
                await self._call(number, partial(storage.finish_loading, number))
                self._channel.send(Loaded(0))  # the sender would take silence for a stall

    def _intact(self, numbers: Sequence[int]) -> Mapping[int, int]:
        """Return the generations of those vnodes that were accepted, and have not failed."""
        accepted = (number for number in numbers if number in self._generations)
        return {it: self._generations[it] for it in accepted if it not in self._failed}

    async def _call(self, number: int, start: Callable[[Callable[[], None]], Task[None]]) -> None:
        if self._channel.error:
            raise StepFailed(self._channel.error)
        calling = start(self._channel.note_progress)
        await self._channel.until(lambda: calling.is_done, lambda: "the storage")
        if calling.error is not None:
            self._failed[number] = str(calling.error)
