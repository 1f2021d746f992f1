"""Generates the WebSocket API's AsyncAPI document from the message types."""

from __future__ import annotations

import inspect
from functools import cache
from typing import Any

import msgspec

import uring
from uring.request_handlers.websocket.messages import CONTROL, PROTOCOLS
from uring.request_handlers.websocket.work.messages import NOTICES

_CHANNEL = {"$ref": "#/channels/uring"}
_OBJECT = {"type": "object"}
_REPLY = {
    "type": "object",
    "required": ["rid", "code", "data"],
    "properties": {
        "rid": {"type": ["integer", "null"]},
        "code": {"type": "integer", "description": "An HTTP status"},
        "data": {},
        "error": {"type": "object", "description": "A problem object, as in REST"},
    },
}
_INTEGERS = ("rid", "revision", "oldest", "code")
_NOTICES = {
    "Selected": ("rid", "protocol"),
    "Subscribed": ("rid", "channel", "revision"),
    "Unsubscribed": ("rid", "channel"),
    "Msg": ("channel", "revision", "msg"),
    "Compacted": ("rid", "channel", "revision", "oldest"),
    "Snapshot": ("rid", "channel", "revision", "items", "last"),
    "Progress": ("rid", "channel", "revision"),
    "Ended": ("rid", "code", "error"),
    "Acquired": ("rid", "revision"),
    "Lost": ("rid", "revision"),
}
"""The required fields of each message that a node sends, other than ordinary replies."""


@cache
def asyncapi() -> bytes:
    """Return the AsyncAPI document as JSON."""
    schemas: dict[str, Any] = {}
    commands = {f"Control.{name}": shape for name, shape in CONTROL.items()}
    for protocol, shapes in PROTOCOLS.items():
        commands |= {f"{protocol}.{name}": shapes[name] for name in shapes if name not in CONTROL}
    received = {title: _command(title, shape, schemas) for title, shape in commands.items()}
    received["Batch"] = {"payload": {"type": "array", "items": _OBJECT, "minItems": 1}}
    sent = {name: _message(name, _notice(fields)) for name, fields in _NOTICES.items()}
    sent |= {each.__name__: _command(f"Work.{each.__name__}", each, schemas) for each in NOTICES}
    sent |= {
        "Reply": {"payload": _REPLY},
        "Replies": {"payload": {"type": "array", "items": _REPLY}},
    }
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
                **{title: _operation("receive", title) for title in received},
                **{title: _operation("send", title) for title in sent},
            },
            "components": {"messages": messages, "schemas": schemas},
        }
    )


def _command(title: str, shape: type[Any], schemas: dict[str, Any]) -> dict[str, Any]:
    """Return a command's AsyncAPI message, and add its argument types to ``schemas``."""
    # Prefix each schema name with its protocol, because several protocols have a command with the
    # same name, such as AddNode.
    protocol, _, name = title.partition(".")
    (arguments,), found = msgspec.json.schema_components(
        [shape], ref_template=f"#/components/schemas/{protocol}.{{name}}"
    )
    schemas |= {f"{protocol}.{key}": schema for key, schema in found.items()}
    texts = (each.__doc__ for each in shape.__mro__[:2] if each.__name__ == shape.__name__)
    summary = inspect.cleandoc(next(filter(None, texts), name))
    return {**_message(name, arguments), "summary": summary}


def _notice(fields: tuple[str, ...]) -> dict[str, Any]:
    integers = {each: {"type": "integer"} for each in fields if each in _INTEGERS}
    return {**_OBJECT, "required": fields, "properties": integers}


def _message(name: str, fields: dict[str, Any]) -> dict[str, Any]:
    payload = {"properties": {name: fields}, "required": [name], "additionalProperties": False}
    return {"name": name, "payload": {**_OBJECT, **payload}}


def _operation(action: str, title: str) -> dict[str, Any]:
    message = {"$ref": f"#/channels/uring/messages/{title}"}
    return {"action": action, "channel": _CHANNEL, "messages": [message]}
