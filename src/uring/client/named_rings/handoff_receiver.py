"""The receiving end of transfers."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial

from uring.client.named_rings import rules
from uring.client.named_rings.resources import Resources, Session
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
from uring.core.recipes.rings import CopyState, Parties
from uring.utils.runtime.base import Task

BUSY_SECONDS = 1.0
"""How long a transfer waits for the other tasks of its vnodes."""


class Reception:
    """The port's service for transfers."""

    def __init__(self, resources: Resources, get_session: Callable[[], Session | None]) -> None:
        self._resources = resources
        self._get_session = get_session
        self._attempts: dict[int, tuple[int, int]] = {}
        """For each vnode, the sender's lease and the number of its newest attempt."""

    async def handler_for(self, hello: Hello) -> ConnectionHandler:
        resources = self._resources
        parties = hello.parties
        if (hello.ring, parties.receiver) != (resources.ring, resources.name):
            raise StepFailed(WRONG_ADDRESS)
        # The sender may have learnt of this worker's join before the worker itself has.
        await resources.changes.until(self._get_session, HANDSHAKE_SECONDS / 2)
        session = self._get_session()
        if session is None or session.lease.id != parties.receiver_lease:
            raise SessionEnded
        return ConnectionHandler(session.secret, partial(self._receive, session, parties))

    async def _receive(self, session: Session, parties: Parties, channel: Channel) -> None:
        await Arrival(self._resources, session, parties, channel, self._attempts).run()


class Arrival:
    """One incoming transfer, from a sender that has proved who it is."""

    def __init__(
        self,
        resources: Resources,
        session: Session,
        parties: Parties,
        channel: Channel,
        attempts: dict[int, tuple[int, int]],
    ) -> None:
        self._resources = resources
        self._session = session
        self._parties = parties
        self._channel = channel
        self._attempts = attempts
        self._generations: dict[int, int] = {}
        """The vnodes that are being received."""
        self._failed: dict[int, str] = {}

    async def run(self) -> None:
        resources = self._resources
        offer = await self._channel.receive(Offer)
        numbers = list(offer.generations)
        size = len(resources.stored_state.copy_states)
        if len(numbers) > BATCH_MAX or not all(0 <= number < size for number in numbers):
            raise StepFailed("the offer has too many vnodes, or unknown ones")
        self._channel.patience = 2 * offer.patience
        await resources.changes.until(lambda: all(map(self._is_idle, numbers)), BUSY_SECONDS)
        claimed = [number for number in numbers if self._is_idle(number)]
        for number in set(numbers).difference(claimed):
            self._failed[number] = self._why_busy(number)
        resources.vnode_tasks.claim(claimed)
        try:
            with self._session.observed_by(self._abort_if_pointless):
                await self._receive(offer, claimed)
        finally:
            resources.vnode_tasks.release(claimed)

    def _is_idle(self, number: int) -> bool:
        gates = self._resources.gates
        return (
            self._resources.is_free(number) and gates.is_idle(number) and not gates.is_open(number)
        )

    def _why_busy(self, number: int) -> str:
        method = self._resources.storage.busy.get(number)
        return "the vnode is still in use" if method is None else f"{method} has not returned"

    def _abort_if_pointless(self) -> None:
        state = self._session.state
        may_commit = all(self._parties.may_commit(state, *it) for it in self._generations.items())
        if not (self._session.is_active and may_commit):
            self._channel.abort()

    async def _receive(self, offer: Offer, claimed: Sequence[int]) -> None:
        resources = self._resources
        channel = self._channel
        state = await self._session.read()
        if not self._parties.are_alive(state):
            raise StepFailed("the sender has lost its lease")
        for number in claimed:
            if reason := self._refusal(offer, number):
                self._failed[number] = reason
            else:
                self._generations[number] = offer.generations[number]
                self._attempts[number] = self._parties.sender_lease, offer.attempt
        resources.vnode_tasks.expect(self._generations)
        sender = state.members[self._parties.sender].instance
        arriving = self._generations.items()
        await resources.give_up(
            self._session,
            {it: CopyState("arriving", generation, sender) for it, generation in arriving},
        )
        for number in self._generations:
            await self._call(number, partial(resources.storage.drop, number))
        channel.send(Accepted(self._failed))
        end = await self._load_pieces()
        await self._finish_loading(end.complete)
        complete = self._intact(end.complete)
        self._session.note_received(complete, self._parties)
        is_kept_by_sender = self._session.state.lists_copies
        await resources.stored_state.save(
            {
                it: CopyState("received", generation, sender, offer.transfer, is_kept_by_sender)
                for it, generation in complete.items()
            }
        )
        channel.send(Received(self._failed))
        resources.vnode_tasks.stop_expecting(self._generations.keys() - complete.keys())
        # Requests for these vnodes wait here until the sender has committed, or has given up.
        with suppress(StepFailed):
            await channel.next_frame()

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
        if not rules.may_delete(self._resources.situation(self._session, number)):
            return "a rival copy of the vnode is in the way"
        return ""

    async def _load_pieces(self) -> End:
        channel = self._channel
        while isinstance(frame := await channel.next_frame(), Piece):
            if self._intact([frame.vnode]):
                await self._call(frame.vnode, partial(self._resources.storage.load, *frame))
            reason = self._failed.get(frame.vnode)
            failure = None if reason is None else (frame.vnode, reason)
            channel.send(Loaded(frame_size(frame.data), failure))
        if not isinstance(frame, End):
            raise StepFailed(f"the sender has sent {type(frame).__name__} instead of a piece")
        return frame

    async def _finish_loading(self, numbers: Sequence[int]) -> None:
        storage = self._resources.storage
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
