"""Ends the keys of a stopping worker, and interrupts the uses that do not finish in time."""

import math
from collections.abc import Collection

from uring.client.routers import endings
from uring.client.routers.endings import POLL_SECONDS, Phase, Stop
from uring.client.routers.key_table import KeyTable
from uring.client.routers.live_key import LiveKey
from uring.client.routers.stages import Stage
from uring.client.routers.uses import UseKind
from uring.utils.runtime.base import Cancellable


class Stopping:
    """Closes and ends the keys of a stopping worker.

    A ``Router`` gives up each key as soon as it can, so that another worker takes it.

    :param is_only_owner: Whether nobody else can serve the keys, as in a ``RingRouter``.  They then
        all stay open, and new ones start, until the server and every key are ready to end.

    :param listeners: The kinds of uses that the stop does not wait for.
    """

    def __init__(
        self, table: KeyTable, *, is_only_owner: bool, listeners: frozenset[UseKind] | None = None
    ) -> None:
        self.is_closed = False
        """Whether the stop currently keeps new keys from starting."""
        self._table = table
        self._shared = table.shared
        self._runtime = table.shared.runtime
        self._is_only_owner = is_only_owner
        self._listeners = listeners or (endings.LISTENERS if is_only_owner else endings.SOCKETS)
        self._waits_for_server = is_only_owner
        self._has_lasting_uses = False
        """Whether a task or a slow call delays the stop anyway, so event streams can stay open."""
        self._abandoned_at = math.inf
        self._timer: Cancellable | None = None

    @property
    def is_closed_for_good(self) -> bool:
        return self._runtime.seconds() >= self._shared.stop.close_at

    @property
    def is_over(self) -> bool:
        """Whether the stop's last deadline has passed, so it waits for no key any longer."""
        stop = self._shared.stop
        now = self._runtime.seconds()
        has_exited = all(live.stage is Stage.LINGERING for live in self._table.keys.values())
        return now >= (stop.abandon_at if has_exited else stop.give_up_at(self._abandoned_at))

    def holds_up_server(self, kind: UseKind) -> bool:
        """Return whether a stop must disconnect this kind of call now, so the server can exit."""
        return kind == "socket" or (kind in self._listeners and not self._has_lasting_uses)

    def begin(self, interrupt_at: float) -> None:
        shared = self._shared
        shared.stop = Stop(shared.options, min(shared.stop.interrupt_at, interrupt_at))
        self._review()

    async def finish(self) -> None:
        """Wait for all keys to end, up to the deadline.  Call this once the server has finished."""
        table = self._table
        self._waits_for_server = False
        self._review()
        try:
            while table.keys and not self.is_over:
                await table.emptied.wait(POLL_SECONDS)
        finally:
            self._cancel_timer()
        self.is_closed = True
        self._shared.failing.resolve()
        self._shared.full.resolve()

    def _review(self) -> None:
        self._cancel_timer()
        stop = self._shared.stop
        now = self._runtime.seconds()
        keys = list(self._table.keys.values())
        if self._is_only_owner:
            phase = self._choose_phase(keys, now)
            self._has_lasting_uses = (
                not self.is_closed_for_good and self._phase_of_uses(keys, now) is Phase.SERVING
            )
            self._apply(phase, keys)
            self.is_closed = phase is not Phase.SERVING
        else:
            self.is_closed = True
            for live in keys:
                self._apply(self._choose_phase([live], now), [live])
        if now < stop.interrupt_at:
            seconds = min(POLL_SECONDS, stop.interrupt_at - now)
            self._timer = self._runtime.call_later(seconds, self._review)
            return
        for live in keys:
            live.end(stop.abandon_at)
        if now < stop.abandon_at:
            self._timer = self._runtime.call_later(stop.abandon_at - now, self._review)
        else:
            self._abandoned_at = min(self._abandoned_at, now)

    def _choose_phase(self, keys: Collection[LiveKey], now: float) -> Phase:
        if self.is_closed_for_good:
            return Phase.CLOSED
        if self._waits_for_server:
            return Phase.SERVING
        return self._phase_of_uses(keys, now)

    def _phase_of_uses(self, keys: Collection[LiveKey], now: float) -> Phase:
        uses = [use for live in keys for use in live.uses]
        return endings.phase(uses, self._listeners, now, self._shared.options)

    def _apply(self, phase: Phase, keys: Collection[LiveKey]) -> None:
        for live in keys:
            if phase is Phase.SERVING:
                live.reopen("stop")
            elif live.stage is Stage.LIVE:  # a starting key first admits those that wait for it
                live.close("stop")
            if phase is Phase.CLOSED:
                live.interrupt_if(lambda use: use.kind in self._listeners)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
