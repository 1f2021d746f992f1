"""Splits long background work into slices, so that the reactor can serve clients in between."""

from typing import Any

from attrs import define, field
from twisted.internet.task import deferLater

SLICE_SECONDS = 0.004
PAUSE_SECONDS = 0.001
"""The pause between slices.  It is not 0, so that the disk's threads get the GIL too."""


@define(eq=False)
class Pace:
    """Paces a loop.  Awaiting a read is not enough, because a node answers small reads inline."""

    _clock: Any
    _slice_began: float = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._slice_began = self._clock.seconds()

    async def step(self) -> None:
        """Yield to the reactor if the current slice is used up."""
        if self._clock.seconds() - self._slice_began >= SLICE_SECONDS:
            await deferLater(self._clock, PAUSE_SECONDS)
            self._slice_began = self._clock.seconds()
