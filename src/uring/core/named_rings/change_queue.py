"""Runs the changes to one ring in turn, and lets waiting announcements share a commit.

After a move, every worker announces its progress at about the same time.  Each commit rewrites the
ring's record and notifies all workers, so separate commits would cost the square of their number.
"""

from collections.abc import Awaitable, Callable

from twisted.internet.defer import Deferred

from uring.core.engine.request_lock import RequestLock
from uring.core.named_rings.draft import Draft
from uring.errors import BadRequest

type Work = Callable[[Draft], None]
type Commit = Callable[[Work], Awaitable[None]]
type _Riders = list[tuple[Work, Deferred[bool]]]
RIDERS_MAX = 50
"""How many queued changes to a ring can share the commit of another change.  Each adds a comparison
and a write to the transaction, and etcd allows only 127 of those."""


class ChangeQueue(RequestLock):
    """A lock that runs the changes to one ring in turn, and can batch them into one commit."""

    def __init__(self) -> None:
        super().__init__()
        self._boarding: _Riders | None = None

    async def run_batched(self, work: Work, commit: Commit) -> None:
        """Commit ``work`` together with the others that this method has queued meanwhile."""
        if self._boarding is None or len(self._boarding) >= RIDERS_MAX:
            is_done = await self._lead(work, commit)
        else:
            result: Deferred[bool] = Deferred()
            self._boarding.append((work, result))
            is_done = await result
        if not is_done:  # alone, so that no request gets the error of another one
            async with self:
                await commit(work)

    async def _lead(self, work: Work, commit: Commit) -> bool:
        riders: _Riders = []
        self._boarding = riders

        def apply_all(draft: Draft) -> None:
            work(draft)
            for other, _ in riders:
                other(draft)

        try:
            async with self:
                self._close(riders)
                await commit(apply_all)
        except Exception as error:
            self._close(riders)
            _notify(riders, False)
            if riders and isinstance(error, BadRequest):
                return False
            raise
        _notify(riders, True)
        return True

    def _close(self, riders: _Riders) -> None:
        if self._boarding is riders:
            self._boarding = None


def _notify(riders: _Riders, is_done: bool) -> None:
    for _, result in riders:
        result.callback(is_done)
