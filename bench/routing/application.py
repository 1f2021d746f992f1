"""Minimal applications, with and without a router, so that little hides the router's cost."""

import os
from pathlib import Path

from uring.integrations.asgi import FolderStorage, RingRouter, Router, SessionRouter

BODY = b"x" * 1000
HEADERS = [(b"content-length", b"1000"), (b"x-process", b"%d" % os.getpid())]


async def plain(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200, "headers": HEADERS})
        await send({"type": "http.response.body", "body": BODY})
    elif scope["type"] == "websocket":
        await receive()
        await send({"type": "websocket.accept"})
        while (message := await receive())["type"] == "websocket.receive":
            await send({"type": "websocket.send", "text": message["text"]})


def with_fastapi():
    from fastapi import FastAPI, Response

    api = FastAPI()
    headers = {"x-process": str(os.getpid())}

    @api.get("/keys/{key}")
    async def read(key: str):
        return Response(BODY, headers=headers)

    return api


def alone():
    return with_fastapi() if os.environ["FRAMEWORK"] == "fastapi" else plain


def routed():
    return Router(alone(), "bench", key="/keys/{key}")


def with_sessions():
    return SessionRouter(alone(), "bench-sessions", cookie="worker")


def sharded():
    folder = Path(os.environ["FOLDER"])
    return RingRouter(
        plain,
        os.environ["RING"],
        key="/keys/{key}",
        storage=FolderStorage(folder / "vnodes"),
        worker=folder.name,
        directory=folder / "ring",
    )
