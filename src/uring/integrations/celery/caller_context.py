"""Carries the context of ``send_later``'s caller, such as its tenant, to the task's message.

Extensions add that context as headers: in a task's ``apply_async``, in the app's ``send_task``, or
in a ``before_task_publish`` receiver.  Beat calls all three without the caller's context, so
``send_later`` also calls them in a dry run, and stores the headers that they add.
"""

import dis
import inspect
import logging
from collections.abc import Iterator
from copy import deepcopy
from functools import cache
from types import CodeType
from typing import Any

from celery import Celery, Task
from celery.signals import before_task_publish
from kombu.utils.json import dumps

from uring.client import InvalidValue
from uring.integrations.private_parts import LIVE_RECEIVERS

type Headers = dict[str, Any]

_TRACERS = ("opentelemetry.", "ddtrace.", "elasticapm.")
"""The packages whose receivers open a span that only ``after_task_publish`` would close."""

log = logging.getLogger("uring.celery")


class _ArgumentsChanged(Exception):
    """An extension has changed a task's arguments in the dry run."""


def add_headers(app: Celery[Any], signature: dict[str, Any]) -> list[str]:
    """Add the caller's context to the headers in a serialized signature, and return their names."""
    names: set[str] = set()
    for task, inherited in _first_tasks(signature, {}, app.conf.task_always_eager):
        own = task["options"].get("headers") or {}
        try:
            added = _dry_run(app, task, {**own, **inherited})
            dumps(added)
        except _ArgumentsChanged:
            raise InvalidValue(
                f"an extension changes the arguments of the task {task['task']}, and would do so "
                "in beat, without the caller's context; pass the arguments that it would add "
                "yourself, or make it use a header"
            ) from None
        # The same code may work in beat, so its failure here must not keep the task from being set.
        except Exception as error:
            _warn(task["task"], f"collecting its headers raised {type(error).__name__}")
            continue
        if added:
            task["options"]["headers"] = {**own, **added}
            names.update(added)
    return sorted(names)


def stored_headers(signature: dict[str, Any], names: list[str]) -> dict[str, Headers]:
    """Return the headers that :func:`add_headers` has stored, by task ID."""
    found = {}
    for task, inherited in _first_tasks(signature, {}, False) if names else ():
        options = task["options"]
        headers = {**inherited, **(options.get("headers") or {})}
        found[options.get("task_id")] = {name: headers[name] for name in names if name in headers}
    return found


def _first_tasks(
    signature: dict[str, Any], inherited: Headers, is_eager: bool
) -> Iterator[tuple[dict[str, Any], Headers]]:
    """Yield each task that beat sends, with the headers of the canvases that enclose it.

    A worker sends the later tasks of a canvas, in the context of the task before them.  Eager tasks
    have no worker, so all of them are yielded.
    """
    kind = signature.get("subtask_type")
    if kind not in ("chain", "group", "chord"):
        yield signature, inherited
        return
    inherited = {**(signature["options"].get("headers") or {}), **inherited}
    parts = signature["kwargs"]
    members = parts["header" if kind == "chord" else "tasks"]
    members = [members] if isinstance(members, dict) else list(members)
    if kind == "chain" and not is_eager:
        members = members[:1]
    if kind == "chord" and is_eager and parts.get("body"):
        members.append(parts["body"])
    for each in members:
        yield from _first_tasks(each, inherited, is_eager)


def _dry_run(app: Celery[Any], signature: dict[str, Any], given: Headers) -> Headers:
    """Return the headers that extensions add or change when the task is sent from this thread."""
    name = signature["task"]
    options = {**signature["options"], "headers": given}
    call = deepcopy(_Call(signature["args"], signature["kwargs"], options))
    if (task := app.tasks.get(name)) is not None:
        call = _call_overrides(task, _RecordingTask, "apply_async", name, call)
    call = _call_overrides(app, _RecordingApp, "send_task", name, call)
    headers = dict(call.options.get("headers") or {})
    if not app.conf.task_always_eager:  # Celery sends no publish signals for an eager task
        headers.update(_call_receivers(app, name, call))
    if (list(call.args), call.kwargs) != (list(signature["args"]), signature["kwargs"]):
        raise _ArgumentsChanged
    return _changes(given, headers)


class _Call:
    """The arguments of a task, and the options with which it is sent."""

    def __init__(self, args: Any, kwargs: Any, options: dict[str, Any]) -> None:
        self.args = args or ()
        self.kwargs = kwargs or {}
        self.options = options


class _RecordingTask(Task):  # type: ignore[type-arg]
    _dry_run_calls: list[_Call]

    def apply_async(self, args: Any = None, kwargs: Any = None, *_: Any, **options: Any) -> Any:
        self._dry_run_calls.append(_Call(args, kwargs, options))
        return self.AsyncResult(options.get("task_id") or "")


class _RecordingApp(Celery):  # type: ignore[type-arg]
    _dry_run_calls: list[_Call]

    def send_task(
        self, name: str, args: Any = None, kwargs: Any = None, *_: Any, **options: Any
    ) -> Any:
        self._dry_run_calls.append(_Call(args, kwargs, options))
        return self.AsyncResult(options.get("task_id") or "")


def _call_overrides(target: Any, recorder: type, method: str, name: str, call: _Call) -> _Call:
    """Pass ``call`` through the overrides of a method, and return what Celery would receive."""
    kind = target.__class__
    subclasses = [each for each in kind.__mro__ if each not in recorder.__mro__]
    overrides = [vars(each)[method] for each in subclasses if method in vars(each)]
    if not overrides:
        return call
    if not all(map(_passes_headers_on, overrides)):
        _warn(name, f"an override of {method} does not visibly pass headers to super()")
        return call
    double: Any = object.__new__(_with_recorder(kind, recorder))
    calls: list[_Call] = []
    vars(double).update(vars(target), _dry_run_calls=calls)
    leading = [name] if recorder is _RecordingApp else []
    getattr(kind, method)(double, *leading, call.args, call.kwargs, **call.options)
    if not calls:
        _warn(name, f"an override of {method} did not send it")
    return calls[0] if calls else call


def _passes_headers_on(override: Any) -> bool:
    """Return whether a method's code mentions headers, and calls ``super()``.

    Other overrides are not safe in a dry run.  Some take a lock against duplicates, as celery-once
    does, and would then reject the real send.  Others deliver the task themselves.
    """
    code = getattr(inspect.unwrap(override), "__code__", None)
    if code is None or "super" not in code.co_names:
        return False
    return "header" in repr((code.co_names, code.co_varnames, _literals(code)))


def _literals(code: CodeType) -> list[object]:
    """Return the constants that a function uses, which include the names of keyword arguments.

    ``co_consts`` also holds the docstring, and nested functions, whose repr shows the file's path.
    """
    used = [
        code.co_consts[each.arg]
        for each in dis.get_instructions(code)
        if each.opcode in dis.hasconst and each.arg is not None
    ]
    return [each for each in used if not isinstance(each, CodeType)]


@cache
def _with_recorder(kind: type, recorder: type) -> type:
    """Return a subclass of ``kind`` in which ``super()`` leads to ``recorder``, not to Celery."""
    return type(kind.__name__, (kind, recorder), {})


def _call_receivers(app: Any, name: str, call: _Call) -> Headers:
    """Return the headers that the receivers of ``before_task_publish`` add or change."""
    live_receivers = LIVE_RECEIVERS.find(before_task_publish)
    if live_receivers is None:
        return {}
    receivers = [
        each
        for each in live_receivers(name)
        if not (getattr(each, "__module__", None) or "").startswith(_TRACERS)
    ]
    if not receivers:
        return {}
    options = call.options
    message = app.amqp.create_task_message(options.get("task_id"), name, call.args, call.kwargs)
    message.headers.update(options.get("headers") or {})
    before = deepcopy(message.headers)
    for receiver in receivers:
        # Like Celery, go on with the other receivers if one fails.
        try:
            receiver(
                signal=before_task_publish,
                sender=name,
                body=message.body,
                exchange=options.get("exchange") or "",
                routing_key=options.get("queue") or app.conf.task_default_queue,
                declare=[],
                headers=message.headers,
                properties=message.properties,
                retry_policy={},
            )
        except Exception as error:
            _warn(name, f"a receiver of before_task_publish raised {type(error).__name__}")
    return _changes(before, message.headers)


def _changes(before: Headers, after: Headers) -> Headers:
    return {name: it for name, it in after.items() if name not in before or before[name] != it}


@cache
def _warn(task: str, reason: str) -> None:
    log.warning(
        "the delayed task %s may lose the context of its caller, such as a tenant, because %s; "
        "if it needs that context, pass it as an argument or with .set(headers=...)",
        task,
        reason,
    )
