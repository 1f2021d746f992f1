"""The steps that are the same in Django and SQLAlchemy."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from typing import Any, Protocol

from bench.growth.scenarios.jobs import DAY_SECONDS, timer_arguments
from bench.growth.trial import Trial


class Application(Protocol):
    backlog: Callable[[], Any]
    reconcile: Callable[..., Any]


def use_outbox(
    trial: Trial,
    application: Application,
    timers: Any,
    items: Any,
    transaction: Callable[[], AbstractContextManager[tuple[Any, ...]]],
) -> None:
    """``transaction()`` yields the first arguments of each change, such as a session."""

    def wait_for_outbox() -> None:
        trial.wait_for("the outbox", lambda: not application.backlog().size)

    waiting = timer_arguments(trial, DAY_SECONDS)
    timers.expected(lambda *session: (yield from waiting.items()))
    with trial.measure("set(), each in a transaction"):
        for name in list(waiting)[: 1 + trial.size // 4]:
            with transaction() as target:
                timers.set(*target, name, **waiting[name])
        wait_for_outbox()
    with trial.measure("set(), all in one transaction"):
        with transaction() as target:
            for name, arguments in waiting.items():
                timers.set(*target, name, **arguments)
        wait_for_outbox()
    with trial.measure("reconcile(), without differences"):
        application.reconcile()
    with trial.measure("cancel(), all in one transaction"):
        with transaction() as target:
            for name in waiting:
                timers.cancel(*target, name)
        wait_for_outbox()
    with trial.measure("reconcile(), which sets them all"):
        application.reconcile(apply=True)
        wait_for_outbox()
    with trial.measure("cancel_many()"):
        timers.cancel_many("")
    with trial.measure("set() and trigger(), all in one transaction"):
        with transaction() as target:
            for name in list(waiting)[: 1 + trial.size // 4]:
                timers.set(*target, name, **waiting[name])
                timers.trigger("missing")
        wait_for_outbox()
    with trial.measure("items, all in one transaction"):
        with transaction() as target:
            for name, arguments in waiting.items():
                items.add(*target, name, arguments["data"])
        wait_for_outbox()
    with trial.measure("set_many()"):
        with transaction() as target:
            timers.set_many(*target, timer_arguments(trial, 0))
        wait_for_outbox()
