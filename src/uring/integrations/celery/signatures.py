"""Checks the signature of a delayed task, and converts it to and from a timer's data."""

from collections.abc import Iterator
from typing import Any

from celery import Celery, Task
from celery.canvas import Signature, maybe_signature
from kombu.utils.functional import maybe_list
from kombu.utils.json import dumps, loads

from uring.client import InvalidType, InvalidValue
from uring.client.transport import json_text
from uring.integrations.celery.caller_context import Headers, add_headers, stored_headers
from uring.integrations.celery.results import AppWithoutResults
from uring.integrations.private_parts import TASK_HEADER


def encode(signature: Signature[Any]) -> dict[str, Any]:
    """Return the timer data that stores ``signature``, with an ID assigned to each task.

    The data's ``context`` lists the headers that were added for the caller's context, if any.
    """
    try:
        text = dumps(signature)
        json_text.decode(text.encode())  # Celery's JSON would allow NaN
        copy = signature.app.signature(loads(text))
    except (TypeError, ValueError) as error:
        raise InvalidType(
            f"the arguments and options of a delayed task must be valid for Celery's JSON: {error}"
        ) from None
    check_arguments(copy)
    _refuse_changed_arguments(signature)
    _check_complete(copy)
    stand_in: Any = AppWithoutResults(signature.app)
    frozen = Signature.from_dict(loads(dumps(copy)), app=stand_in)
    task_id = frozen.freeze().id
    plain = loads(dumps(frozen))
    context = add_headers(signature.app, plain)
    data = {"id": task_id, "signature": json_text.decode(dumps(plain).encode())}
    return {**data, "context": context} if context else data


def decode(app: Celery[Any], data: Any) -> Signature[Any]:
    return app.signature(loads(json_text.encode(data["signature"])))


def decode_context(data: Any) -> dict[str, Headers]:
    """Return the headers that hold the caller's context, by task ID."""
    return stored_headers(loads(json_text.encode(data["signature"])), data.get("context", []))


def check_arguments(signature: Signature[Any]) -> None:
    """Raise TypeError if a task in ``signature`` would reject its arguments when it is sent.

    Tasks that later receive extra arguments, such as a previous task's result, are not checked.
    """
    TASK_HEADER.check()
    for each in _tasks(signature, only_first=True):
        task: Any = signature.app.tasks.get(each["task"])
        if task is None or not task.typing or not hasattr(task, TASK_HEADER.name):
            continue
        # Skip tasks that override apply_async, because it may add arguments.
        if task.__class__.apply_async is Task.apply_async:
            getattr(task, TASK_HEADER.name)(*each.args, **each.kwargs)


def _check_complete(signature: Any) -> None:
    kind = signature["subtask_type"]
    if kind == "chain" and not signature.tasks:
        raise InvalidValue("an empty chain cannot be delayed, because it has no task to send")
    if kind == "chord" and signature.body is None:
        raise InvalidValue("a chord without a body cannot be delayed; use chord(header, body)")


def _tasks(signature: Any, only_first: bool = False) -> Iterator[Any]:
    """Yield the signature of each individual task in a chain, group or chord, in any order.

    :param only_first: If True, skip the tasks that receive extra arguments from the enclosing
        canvas or from a previous task.
    """
    kind = signature["subtask_type"]
    if not kind:
        yield signature
        return
    if kind not in ("chain", "group", "chord"):
        return
    parts = dict(signature.kwargs)
    members = parts.pop("header" if kind == "chord" else "tasks", ())
    body = parts.pop("body", None)
    if only_first and (signature.args or any(parts.values())):
        return
    members = [members] if isinstance(members, dict) else list(members)
    if only_first and kind == "chain":
        members = members[:1]
    if body is not None and not only_first:
        members.append(body)
    for each in members:
        yield from _tasks(maybe_signature(each, app=signature.app), only_first)


def _refuse_changed_arguments(signature: Signature[Any]) -> None:
    app = signature.app
    for each in _tasks(signature):
        default = getattr(app.tasks.get(each["task"]), "serializer", app.conf.task_serializer)
        serializer = each.options.get("serializer") or default or app.conf.task_serializer
        arguments = [list(each.args), dict(each.kwargs)]
        if serializer != "json" and not _is_same(arguments, loads(dumps(arguments))):
            raise InvalidType(
                f"send_later stores arguments as JSON, not with the serializer {serializer!r}, so "
                f"{each['task']} would get other types than it was given, such as lists for tuples "
                'and strings for keys; pass JSON\'s types, or add .set(serializer="json") to '
                "accept the conversion"
            )
        for option in ("link", "link_error"):
            for callback in maybe_list(each.options.get(option)) or ():
                _refuse_changed_arguments(app.signature(callback))


def _is_same(given: Any, decoded: Any) -> bool:
    """Return whether two values are equal and have the same types, recursively.

    ``==`` is not enough, because an enum member or a named tuple can equal its plain counterpart.
    """
    if type(given) is not type(decoded):
        return False
    if isinstance(given, dict):
        return _is_same(list(given), list(decoded)) and _is_same(
            list(given.values()), list(decoded.values())
        )
    if isinstance(given, list):
        return len(given) == len(decoded) and all(map(_is_same, given, decoded, strict=False))
    return True
