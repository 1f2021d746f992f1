"""Opens a watch over the shared WebSocket, or else with server-sent events."""

from typing import Any

import msgspec

from uring.client.context import Context
from uring.client.transport.commands import query
from uring.client.transport.requests import Feed
from uring.errors import Unavailable, UringError

STREAM_PROGRESS_SECONDS = 2
"""How often the node reports progress to a watch that uses server-sent events.

The interval is short because an event stream cannot be pinged.
"""
STREAM_SILENCE_SECONDS = 4.5
"""An event stream that is silent for this long counts as a lost connection."""


async def open_watch(context: Context, fields: dict[str, Any], feed: Feed) -> None:
    connection = await context.transport.connection()
    if connection is not None:
        connection.subscribe("Watch", fields, feed)
    else:
        _open_event_stream(context, fields | {"progress": STREAM_PROGRESS_SECONDS}, feed)


def _open_event_stream(context: Context, fields: dict[str, Any], feed: Feed) -> None:
    """Watch with server-sent events, which work through proxies that lack WebSocket support."""
    unread = bytearray()
    is_open = True
    target = "/watch" + query(**{name: "true" if it is True else it for name, it in fields.items()})

    def received(data: bytes) -> None:
        unread.extend(data)
        if b"\n" in data:
            *events, rest = unread.split(b"\n\n")
            unread[:] = rest
            for event in events:
                if is_open and (message := _as_message(bytes(event))):
                    feed.on_message(message)

    async def read() -> None:
        try:
            await context.transport.fetch(target, received, STREAM_SILENCE_SECONDS)
        except UringError as error:
            code = error.status if error.definite else Unavailable.status
            if is_open:
                feed.on_message({"code": code, "error": {"code": error.code, "detail": str(error)}})
        finally:
            if is_open:
                feed.end()

    def stop() -> None:
        nonlocal is_open
        is_open = False
        # Cancel later, because ``stop`` may have been called from inside the reading task.
        context.runtime.call_soon(lambda: reading.cancel())

    feed.open(stop)
    reading = context.runtime.spawn(read())


def _as_message(event: bytes) -> dict[str, Any] | None:
    """Convert a server-sent event to the equivalent WebSocket message, or None if it has
    no data.
    """
    lines = dict(line.partition(b": ")[::2] for line in event.split(b"\n"))
    if b"data" not in lines:
        return None
    body = msgspec.json.decode(lines[b"data"])
    if b"event" in lines:
        return {lines[b"event"].decode().title(): body}
    return {"Msg": body if b"id" in lines else {**body, "more": True}}
