"""Generates the WebSocket API's AsyncAPI document from the message types."""

import inspect
from functools import cache
from typing import Any

import msgspec
from attrs import define, field

import uring
from uring.request_handlers.websocket.description import notices, replies
from uring.request_handlers.websocket.messages import CONTROL, PROTOCOLS
from uring.request_handlers.websocket.work import messages as work

type Json = dict[str, Any]

_CHANNEL = {"$ref": "#/channels/uring"}
_OBJECT = {"type": "object"}


@cache
def asyncapi() -> bytes:
    """Return the AsyncAPI document as JSON."""
    schemas = _Schemas()
    commands = {f"Control.{name}": shape for name, shape in CONTROL.items()}
    for protocol, shapes in PROTOCOLS.items():
        commands |= {f"{protocol}.{name}": shapes[name] for name in shapes if name not in CONTROL}
    received = {title: _message(title, shape, schemas) for title, shape in commands.items()}
    received["Batch"] = {"payload": {"type": "array", "items": _OBJECT, "minItems": 1}}
    sent = _notices(schemas) | _replies(schemas)
    messages = received | sent
    return msgspec.json.encode(
        {
            "asyncapi": "3.0.0",
            "info": {"title": "uring", "version": uring.__version__},
            "defaultContentType": "application/json",
            "channels": {
                "uring": {
                    "address": "/uring",
                    "messages": {
                        title: {"$ref": f"#/components/messages/{title}"} for title in messages
                    },
                }
            },
            "operations": {
                **{title: _operation("receive", title) | _answers(title) for title in received},
                **{title: _operation("send", title) for title in sent},
            },
            "components": {"messages": messages, "schemas": schemas.by_name},
        }
    )


@define
class _Schemas:
    by_name: Json = field(factory=dict)

    def of(self, group: str, shape: Any) -> Json:
        """Return the schema of a type, or of a tuple of alternatives.

        The types that it refers to get ``group`` as a prefix, because names such as AddNode recur.
        """
        found, named = msgspec.json.schema_components(
            shape if isinstance(shape, tuple) else [shape],
            ref_template=f"#/components/schemas/{group}.{{name}}",
        )
        self.by_name |= {f"{group}.{name}": schema for name, schema in named.items()}
        return found[0] if len(found) == 1 else {"anyOf": found}


def _message(title: str, shape: type[Any], schemas: _Schemas) -> Json:
    """Return the message with a title such as "KV.Put", whose only field has ``shape``."""
    group, _, name = title.partition(".")
    texts = (each.__doc__ for each in shape.__mro__[:2] if each.__name__ == shape.__name__)
    summary = inspect.cleandoc(next(filter(None, texts), name))
    return {"name": name, "summary": summary, "payload": _named(name, schemas.of(group, shape))}


def _named(name: str, fields: Json) -> Json:
    payload = {"properties": {name: fields}, "required": [name], "additionalProperties": False}
    return _OBJECT | payload


def _notices(schemas: _Schemas) -> Json:
    found = {it.__name__: _message(f"Node.{it.__name__}", it, schemas) for it in notices.NOTICES}
    found |= {it.__name__: _message(f"Work.{it.__name__}", it, schemas) for it in work.NOTICES}
    # msgspec cannot express a union of several objects.
    events = [
        _named(shape.__name__, schemas.of("Event", shape)) | {"description": f"Channel {channel}"}
        for channel, shapes in notices.EVENTS.items()
        for shape in shapes
    ]
    schemas.by_name["Node.Msg"]["properties"]["msg"] = {"oneOf": events}
    items = schemas.of("Node", notices.SNAPSHOT_ITEMS)
    schemas.by_name["Node.Snapshot"]["properties"]["items"]["items"] = items
    return found


def _replies(schemas: _Schemas) -> Json:
    problem = schemas.of("Node", notices.Problem)
    any_reply = _reply({}, {}, error=problem)
    refusal = _reply({"minimum": 400}, {}, error=problem)
    found = {
        "Reply": {"summary": "The reply to any command.", "payload": any_reply},
        "Replies": {
            "summary": "The replies to a batch, in its order.",
            "payload": {"type": "array", "items": any_reply},
        },
        "Refusal": {
            "summary": "A command has failed.  A 404 can lack error.  With 409 or 412, data can be "
            "the current value, size or revision.",
            "payload": refusal,
        },
    }
    for title, shape in replies.DATA.items():
        payload = _reply({"maximum": 299}, schemas.of("Data", shape))
        found[f"{title}.Reply"] = {"summary": f"{title} has succeeded.", "payload": payload}
    return found


def _reply(code: Json, data: Json, **more: Json) -> Json:
    properties = {
        "rid": {"type": ["integer", "null"]},
        "code": {"type": "integer", "description": "An HTTP status", **code},
        "data": data,
    }
    return _OBJECT | {"required": list(properties), "properties": properties | more}


def _answers(title: str) -> Json:
    """Return the field of a command's operation that lists its possible answers."""
    if title.startswith("Work.") and title not in replies.DATA:
        title = title.replace("Work.", "KV.")
    answer = f"{title}.Reply" if title in replies.DATA else replies.ANSWERS.get(title)
    if answer is None:
        return {}
    return {"reply": {"channel": _CHANNEL, "messages": [_reference(answer), _reference("Refusal")]}}


def _operation(action: str, title: str) -> Json:
    return {"action": action, "channel": _CHANNEL, "messages": [_reference(title)]}


def _reference(title: str) -> Json:
    return {"$ref": f"#/channels/uring/messages/{title}"}
