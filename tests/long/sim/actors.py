"""The common parts of simulated clients that are written as coroutines."""

from functools import partial
from typing import TYPE_CHECKING

from twisted.internet.defer import Deferred

if TYPE_CHECKING:
    from tests.long.sim.world import World


def spawn(world: World, coroutine, *expected):
    """Run a coroutine.  An exception that is not ``expected`` ends the run."""

    def failed(failure):
        if not failure.check(*expected):
            world.schedule(0.0, "", failure.raiseException)

    return Deferred.fromCoroutine(coroutine).addErrback(failed)


def violated(world: World, what: str) -> None:
    """End the run.  An exception would only end the coroutine that calls this."""
    world.schedule(0.0, "", partial(world.properties.violated, what))


class Actor:
    """Runs ``_work``, which returns some time after ``_over`` is set, in its ``process``."""

    _working = None
    _over = False

    def begin(self) -> None:
        self._working = spawn(self.world, self._work())

    def finish(self) -> None:
        self._over = True

    def lost(self, life) -> None:
        self.process.lost(life)

    @property
    def finished(self) -> bool:
        return self._over and self._working is not None and bool(self._working.called)


class Repeater:
    """Calls ``_act`` about ``RATE`` times a second, as long as that calls ``_later``."""

    _over = False

    def begin(self) -> None:
        self._later()

    def finish(self) -> None:
        self._over = True

    def _later(self) -> None:
        self.world.schedule(self.random.expovariate(self.RATE), "", self._act)
