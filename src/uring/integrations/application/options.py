"""The options of the decorators that declare jobs."""

from collections.abc import Callable
from datetime import timedelta
from typing import Any, Literal, TypedDict
from zoneinfo import ZoneInfo

import uring.client.sync
from uring.client.jobs.backoff import Backoff
from uring.client.jobs.retry_options import Options
from uring.client.jobs.timers.limits import CONCURRENCY_MAX, Limits
from uring.core.recipes.argument_checks import check_number, check_timeout
from uring.utils.runtime.base import Runtime


class _RetryOptions(TypedDict, total=False):
    retries: int
    backoff: Backoff
    max_attempts: int | None
    time_limit: float | timedelta | None
    on_stuck: Literal["kill"] | None
    shutdown_timeout: float | timedelta | None


class HandlerOptions(_RetryOptions, total=False):
    """The options of a timer set's ``handler``, as for :meth:`uring.client.Timers.run`."""

    concurrency: int
    per_key: int | None
    rate_limit: (
        uring.client.RateLimit | uring.client.sync.RateLimit | Callable[[Any], object] | None
    )


class ScheduleOptions(_RetryOptions, total=False):
    """The options of ``schedule``, as for :meth:`uring.client.Client.schedule`."""

    every: float | timedelta
    zone: str | ZoneInfo
    missed: Literal["all", "last", "none"]
    ttl: float | timedelta


class AssignmentOptions(TypedDict, total=False):
    """The options of :meth:`uring.client.Client.assignments` that the integrations pass on."""

    count: int
    worker: str | None
    grace: float | timedelta
    ttl: float | timedelta
    weight: int
    zone: str
    silent_for: float | timedelta | None
    on_stuck: Literal["kill"] | None


class ItemHandlerOptions(TypedDict, total=False):
    """The options of :meth:`uring.client.Assignments.run`."""

    stop_within: float | timedelta | None
    max_items: int | None


def check_handler_options(given: HandlerOptions) -> None:
    if unknown := given.keys() - HandlerOptions.__annotations__.keys():
        raise TypeError(f"handler() got an unexpected keyword argument {min(unknown)!r}")
    check_number("concurrency", given.get("concurrency", 1), 1, CONCURRENCY_MAX)
    limits = given.get("max_attempts"), given.get("time_limit"), given.get("on_stuck")
    Options.check(
        given.get("retries", 0), *limits, given.get("backoff"), given.get("shutdown_timeout")
    )


def check_limits(runtime: Runtime, given: HandlerOptions) -> None:
    Limits.check(runtime, 1, given.get("per_key"), given.get("rate_limit"))


def check_item_options(given: ItemHandlerOptions) -> None:
    for name in given.keys() - ItemHandlerOptions.__annotations__.keys():
        raise TypeError(f"a handler of items takes stop_within and max_items, but not {name}")
    check_timeout("stop_within", given.get("stop_within"))
    if (max_items := given.get("max_items")) is not None:
        check_number("max_items", max_items, 1)


def check_timetable(cron: str | None, given: ScheduleOptions) -> None:
    if cron is None and given.get("every") is None:
        raise ValueError('it needs either cron, as in cron="0 3 * * *", or every=SECONDS')


def dotted_path(function: Any) -> str:
    """Return the dotted path of ``function``, which is the default name for its schedule."""
    if not hasattr(function, "__qualname__"):
        raise TypeError(f"{function!r} has no name; pass name= to @schedule")
    return f"{function.__module__}.{function.__qualname__}"
