"""What the applications do, whichever framework they use."""

import asyncio
import hashlib
import os
from collections import defaultdict
from contextvars import ContextVar

from tests.support.waiting import WAIT_SECONDS
from uring.integrations.asgi import Router

WORKER = os.environ.get("WORKER")
CHUNK = bytes(range(256)) * 256
FLOOD_CHUNKS = 1024
"""64 MiB are more than the buffers of two connections hold."""

notes = {}
"""What the application has observed, by a name that the client has chosen."""
gates = defaultdict(asyncio.Event)
"""The application waits at a gate until the client opens it."""
variable = ContextVar("variable", default="unset")


def routed(app):
    if WORKER == "direct":
        return app
    certificate = {"cert": os.environ.get("CERT"), "cert_key": os.environ.get("CERT_KEY")}
    return Router(app, "conformance", key="/k/{key}", timeout=WAIT_SECONDS, **certificate)


def describe(scope):
    names = "type asgi http_version method scheme path raw_path query_string root_path subprotocols"
    return {
        **{name: repr(scope.get(name)) for name in names.split()},
        "headers": [repr(each) for each in scope["headers"]],
        "client": [str(each) for each in scope["client"]],
        "server": [str(each) for each in scope["server"]],
    }


def swap_variable():
    previous = variable.get()
    variable.set("set by an earlier request")
    return previous


def digest(body):
    return f"{len(body)} {hashlib.sha256(body).hexdigest()}"


async def gated(name):
    yield b"first\n"
    await gates[name].wait()
    yield b"second\n"


async def failing(name):
    yield b"first\n"
    await gates[name].wait()
    raise RuntimeError("a planned failure")


async def endless(name):
    try:
        while True:
            yield b"more\n"
            await asyncio.sleep(0.01)
    finally:
        notes[name] = "ended"


async def flood(name):
    for count in range(1, FLOOD_CHUNKS + 1):
        notes[name] = count
        yield CHUNK


STREAMS = {each.__name__: each for each in (gated, failing, endless, flood)}
