"""The IDs by which a ring tells a worker's directory from an outdated copy of it."""

from __future__ import annotations

from collections.abc import Collection

from msgspec import Struct
from msgspec.structs import replace

from uring.core.recipes.rings import JoinAttempt


class JoinIds(Struct, frozen=True, omit_defaults=True):
    count: int = 0
    """The count of the last answered join, or 0 if the ring has never recorded one."""
    answered: str = ""
    attempts: tuple[tuple[str, int], ...] = ()
    """The ID and the lease of each attempt since.  The cluster may have recorded any of them."""

    @property
    def current(self) -> JoinAttempt:
        return JoinAttempt(self.count, (self.answered, *(each for each, _ in self.attempts)))

    def with_attempt(self, attempt: str, lease: int) -> JoinIds:
        return replace(self, attempts=(*self.attempts, (attempt, lease)))

    def without(self, ended: Collection[int], recorded: str) -> JoinIds:
        """Forget the attempts that the cluster has not recorded, and whose leases have ended.

        The first one stays, because an operator may accept the directory by that ID.
        """
        later = (it for it in self.attempts[1:] if it[1] not in ended or it[0] == recorded)
        return replace(self, attempts=(*self.attempts[:1], *later))
