"""The deprecation of ``cancel_many(concurrency_key=None)``.

The blocking client imports this module at startup, so it must stay free of slow imports.
"""

from __future__ import annotations

import warnings
from enum import Enum
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from uring.core.recipes.timer_filters import NoKey


class AnyKey(Enum):
    ANY_KEY = "ANY_KEY"

    def __repr__(self) -> str:
        return self.name


ANY_KEY: Final = AnyKey.ANY_KEY
"""The default ``concurrency_key`` of ``cancel_many``, which tells it from an explicit None."""


def warn_of_none_key(
    prefix: str, concurrency_key: str | NoKey | AnyKey | None, state: str | None
) -> str | NoKey | AnyKey:
    """Warn the caller of ``cancel_many`` if a key of None is about to empty the set.

    Return the key to pass on, which causes no second warning.
    """
    if concurrency_key is None and not prefix and state is None:
        text = (
            "cancel_many(concurrency_key=None) cancels all timers, and is deprecated; omit the"
            " argument for that, or pass uring.client.NO_KEY for the timers without a key"
        )
        warnings.warn(text, DeprecationWarning, stacklevel=3)
    return ANY_KEY if concurrency_key is None else concurrency_key
