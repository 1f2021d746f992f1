"""One worker's table of keys, which runs each key in a task from its start to its end."""

import contextvars
import math
from collections.abc import Awaitable, Callable

from uring.client.context import Context
from uring.client.routers.endings import POLL_SECONDS
from uring.client.routers.live_key import LiveKey
from uring.client.routers.options import KeyOptions
from uring.client.routers.refusal import STOPPING, Refusal
from uring.client.routers.shared import Shared
from uring.client.routers.stages import ACTIVE, Stage
from uring.client.routers.uses import Use
from uring.utils.runtime.base import Condition

PREVIOUS_OWNERSHIP_SECONDS = 1.0
"""How long a key that has lost its lease makes new requests wait, before it refuses them."""
STOPPING_SECONDS = 0.5
"""How long a stopping worker lets a request wait for a closed key, before it refuses it."""

type Operation = Callable[[LiveKey], Awaitable[Refusal | None]]
"""A function that runs one ownership of a key: it makes this worker the owner, serves the key until
that ends, and gives it up.  It returns a refusal if the worker cannot become the owner."""


class KeyTable:
    """Starts a worker's keys on demand, and makes requests wait until their key is live.

    :param unclaimed: The refusal for a request that times out before the worker has got its key.
    """

    def __init__(
        self, context: Context, subject: str, options: KeyOptions, unclaimed: Refusal
    ) -> None:
        self.shared = Shared(context, subject, options)
        self.keys: dict[str, LiveKey] = {}
        self.emptied = Condition(context.runtime)
        self._runtime = context.runtime
        self._unclaimed = unclaimed
        # A key outlives the request that has started it, so it must not inherit its variables.
        self._variables = contextvars.copy_context()

    def admit(self, key: str, use: Use) -> LiveKey | None:
        """Add ``use`` to ``key`` without waiting.  Return None unless the key admits it now."""
        live = self.keys.get(key)
        return live if live is not None and live.admit(use) else None

    async def acquire(
        self, key: str, use: Use, operation: Operation, deadline: float
    ) -> LiveKey | Refusal:
        """Wait until ``key`` is live in this worker, and add ``use`` to it, or else refuse.

        :param operation: Takes ownership of the key and serves it, unless that has already begun.
        """
        while True:
            live = self.keys.get(key)
            is_new = live is None
            if live is None:
                live = LiveKey(self.shared, key)
            live.add_waiter()
            try:
                if is_new:
                    self.start(live, operation)
                outcome = await self._wait(live, use, deadline)
            finally:
                live.remove_waiter()
            if outcome is not None and (is_new or not _deserves_own_operation(use, outcome)):
                return outcome

    async def _wait(self, live: LiveKey, use: Use, deadline: float) -> LiveKey | Refusal | None:
        """Wait until the key admits or refuses ``use``.  Return None if the key ends first."""
        began = self._runtime.seconds()
        while not live.admit(use):
            now = self._runtime.seconds()
            if now >= deadline:
                return live.refusal or self._explain_delay(live)
            if live.stage is Stage.DONE:
                return live.refusal
            if now >= live.lost_at + PREVIOUS_OWNERSHIP_SECONDS:
                return Refusal("busy", "the key's previous ownership has not ended")
            if "stop" in live.closed_for and now >= began + STOPPING_SECONDS:
                return STOPPING
            # In these stages, the outcome also changes with time alone.
            limit = math.inf if live.stage in (Stage.CLAIMING, Stage.STARTING) else POLL_SECONDS
            await live.changed.wait(min(deadline - now, limit))
        return live

    def _explain_delay(self, live: LiveKey) -> Refusal:
        if live.stage is Stage.CLAIMING:
            return self._unclaimed
        return Refusal("unavailable", _DELAYS[live.stage])

    def start(self, live: LiveKey, operation: Operation) -> None:
        """Add a key to the table, and start a task in which ``operation`` owns and serves it."""
        self.keys[live.key] = live
        self._variables.copy().run(self._runtime.spawn, self._operate(live, operation))

    async def _operate(self, live: LiveKey, operation: Operation) -> None:
        try:
            live.refusal = await operation(live) or live.refusal
        except Exception:
            live.refusal = Refusal("failed", "the router has failed; see the worker's log")
            raise
        finally:
            live.advance(Stage.DONE)
            del self.keys[live.key]
            live.changed.notify()
            if not self.keys:
                self.emptied.notify()

    @property
    def is_idle(self) -> bool:
        """Whether none of the worker's keys was used in the last ``idle`` seconds (an option)."""
        unused_since = self._runtime.seconds() - self.shared.options.idle
        return all(
            live.is_idle and live.idle_since <= unused_since
            for live in self.keys.values()
            if live.stage in ACTIVE
        )

    def lose_all(self) -> None:
        for live in list(self.keys.values()):
            live.lose()


def _deserves_own_operation(use: Use, outcome: LiveKey | Refusal) -> bool:
    """Return whether a refused request should try to start the key itself.

    It has waited for another request's attempt, which may not have been allowed to claim or evict.
    """
    if isinstance(outcome, LiveKey):
        return False
    return outcome.code == "free" or (outcome.can_evict and use.may_evict)


_DELAYS = {
    Stage.STARTING: "the key's lifespan has not started",
    Stage.LIVE: "the key is about to move",
    Stage.ENDING: "the key's previous lifespan has not ended",
    Stage.RELEASING: "the cluster has not released the key",
    Stage.LINGERING: "an earlier request for the key has not returned",
    Stage.DONE: "the key has just moved",
}
