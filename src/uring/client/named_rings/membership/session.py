"""One period of a worker's membership, under one lease."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from attrs import define, field

from uring.client.lease_renewal import HeldLease
from uring.client.named_rings.follower import RingFollower
from uring.client.named_rings.rules import Situation
from uring.client.workers.errors import SessionEnded
from uring.core.recipes.rings import Mark, Parties, RingState


@define(eq=False)
class Session:
    lease: HeldLease
    secret: bytes
    slot: int
    state: RingState
    """The newest state that has this session's lease."""
    _follower: RingFollower
    is_active: bool = field(default=True, init=False)
    _observers: list[Callable[[], None]] = field(factory=list, init=False)
    _received: dict[int, Parties] = field(factory=dict, init=False)
    """The transfer that has brought each copy whose mark is "received"."""

    def check(self) -> None:
        if not self.is_active:
            raise SessionEnded

    async def read(self) -> RingState:
        """Return a state that was read after this call began, or raise SessionEnded."""
        self.check()
        await self._follower.read()
        self.check()
        return self.state

    def update(self, state: RingState) -> None:
        self.state = state
        self._notify()

    def end(self) -> None:
        self.is_active = False
        self._notify()

    def _notify(self) -> None:
        for observer in list(self._observers):
            observer()

    @contextmanager
    def observed_by(self, observer: Callable[[], None]) -> Iterator[None]:
        """Call ``observer`` after each new state, and when the session ends."""
        self._observers.append(observer)
        try:
            yield
        finally:
            self._observers.remove(observer)

    def note_received(self, vnodes: Iterable[int], parties: Parties) -> None:
        self._received.update(dict.fromkeys(vnodes, parties))

    def situation(self, vnode: int, mark: Mark) -> Situation:
        state = self.state
        parties = self._received.get(vnode)
        return Situation(
            state.vnodes[vnode],
            self.slot,
            mark,
            state.record.hold,
            state.lists_copies,
            state.is_waiting,
            parties is not None and parties.are_alive(state),
        )
