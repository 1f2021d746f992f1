"""The arguments that limit how many timers a worker starts."""

from collections.abc import Callable
from typing import Any, Self

from attrs import frozen

from uring.client.errors import InvalidType
from uring.client.rate_limits.rate_limit import RateLimit
from uring.client.wrappers import core_of
from uring.core.recipes.argument_checks import check_number
from uring.utils.runtime.base import Runtime

CONCURRENCY_MAX = 1000
PER_KEY_MAX = 100_000


@frozen
class Limits:
    concurrency: int
    per_key: int | None
    rate_limit: RateLimit | Callable[[str | None], Any] | None

    @classmethod
    def check(cls, runtime: Runtime, concurrency: Any, per_key: Any, rate_limit: Any) -> Self:
        """Validate the arguments and return Limits.  Raise ValueError or TypeError if invalid."""
        check_number("concurrency", concurrency, 1, CONCURRENCY_MAX)
        if per_key is not None:
            check_number("per_key", per_key, 1, PER_KEY_MAX)
        if not callable(rate_limit):
            rate_limit = check_rate_limit(runtime, "rate_limit must be a function, or", rate_limit)
        elif runtime.has_blocking_work:
            runtime.check_blocking(rate_limit)
        return cls(concurrency, per_key, rate_limit)


def check_rate_limit(runtime: Runtime, requirement: str, value: Any) -> RateLimit | None:
    """Check that ``value`` is None or a RateLimit, and return it without any blocking wrapper.

    If ``value`` is invalid, the message of the TypeError starts with ``requirement``.
    """
    limit = core_of(value)
    if limit is None:
        return None
    if not isinstance(limit, RateLimit):
        raise InvalidType(
            f"{requirement} a limit such as client.rate_limit('crm', rate=5), not {value!r:.100}"
        )
    if type(limit._context.runtime) is not type(runtime):
        raise InvalidType(f"{requirement} a limit from the same kind of client as the timers")
    return limit
