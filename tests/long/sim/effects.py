"""A call takes effect at most once, and not after it has succeeded, however late a copy arrives."""

from collections import Counter
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any

from uring.errors import UringError

if TYPE_CHECKING:
    from tests.long.sim.world import World


class Effects:
    """Matches the changes of the replicated state with the calls that have asked for them.

    Effects are texts such as "remove member 4".  Only one client asks for each of them.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self._running: set[str] = set()
        """The effects that calls under way have not had yet."""
        self._possible: Counter[str] = Counter()
        """For each effect that is checked, the number of failed calls that may still have it."""

    async def call(self, effect: str, call: Awaitable[Any], has_key: bool = False) -> Any:
        """Return the result of ``call``, which may have ``effect`` once; None if it fails.

        Earlier cluster versions recognise a repeated call only if it ``has_key``, an idempotency
        key that they understand.
        """
        world = self.world
        if has_key or not world.upgrade.is_mixed:
            self._possible.setdefault(effect, 0)
        self._running.add(effect)
        world.note(None, f"call: {effect}")
        try:
            result = await call
        except UringError as error:
            world.note(None, f"call: {effect}: {type(error).__name__}: {error}")
            world.faults.counts[f"calls: {type(error).__name__}"] += 1
            if effect in self._running and effect in self._possible:
                self._possible[effect] += 1
            return None
        finally:
            self._running.discard(effect)
        world.note(None, f"call: {effect}: done")
        world.faults.counts[f"calls: {effect.split()[0]}"] += 1
        return result

    def happened(self, effect: str) -> None:
        """Check an effect when the first node applies it."""
        if effect in self._running:
            self._running.remove(effect)
        elif self._possible[effect]:
            self._possible[effect] -= 1
        elif effect in self._possible:
            self.world.properties.violated(f"a late copy takes effect: {effect}")

    def end(self) -> None:
        """Check nothing more, because others make the same calls from now on."""
        self._possible.clear()
