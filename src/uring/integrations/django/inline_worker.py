"""Runs the project's jobs in the test's own thread during ``uring_node.advance()``."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from weakref import WeakKeyDictionary

from uring.integrations.application.item_sets import ItemHandler
from uring.integrations.django.commit_hooks import Hook, waiting_hooks
from uring.integrations.django.lazy_client import context
from uring.integrations.django.project import add_job_hooks, project
from uring.integrations.inline_calls import InlineCalls

_applied: WeakKeyDictionary[Hook, object] = WeakKeyDictionary()
"""Maps each applied commit hook to the client configuration that it was applied with.

Each test node has its own configuration, so this ensures that a hook is applied once per node.
"""


def apply_timer_changes() -> None:
    for change in waiting_hooks():
        if _applied.get(change) is not context.configuration:
            _applied[change] = context.configuration
            change.apply()


@contextmanager
def inline_worker() -> Iterator[Callable[[float], None]]:
    """Start all jobs, and yield a function that runs the next due job in the calling thread."""
    apply_timer_changes()
    add_job_hooks()
    with InlineCalls() as calls:
        caller = partial(calls.hand_over, _call_and_apply)
        for job in project.registry.jobs:
            if not isinstance(job, ItemHandler) and (service := job.start(caller)) is not None:
                calls.services.append(service)
        yield calls.call_next


def _call_and_apply[T](function: Callable[..., T], *arguments: object) -> T:
    result = function(*arguments)
    apply_timer_changes()
    return result
