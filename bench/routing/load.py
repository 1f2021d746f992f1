"""Sends requests or WebSocket messages over several connections, one at a time on each."""

import asyncio
import time
from collections.abc import Awaitable, Callable

from websockets.asyncio.client import connect

from bench.cluster import ClusterFailed
from bench.routing.application import BODY

CONNECTIONS = 8
type Conversation = Callable[[int, str, str, float], Awaitable[int]]
"""Talks to a port about a path, with a cookie, until a deadline, and counts the replies."""


async def get(port: int, path: str, cookie: str, deadline: float) -> int:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    request = f"GET {path} HTTP/1.1\r\nHost: localhost\r\nCookie: {cookie}\r\n\r\n".encode()
    count = 0
    try:
        while not count or time.monotonic() < deadline:
            writer.write(request)
            head = await reader.readuntil(b"\r\n\r\n")
            if not head.startswith(b"HTTP/1.1 200"):
                raise ClusterFailed(f"a request has failed: {head!r}")
            await reader.readexactly(len(BODY))
            count += 1
    finally:
        writer.close()
    return count


async def echo(port: int, path: str, cookie: str, deadline: float) -> int:
    count = 0
    url = f"ws://127.0.0.1:{port}{path}"
    async with connect(url, compression=None, additional_headers={"Cookie": cookie}) as socket:
        while not count or time.monotonic() < deadline:
            await socket.send("x" * 100)
            await socket.recv()
            count += 1
    return count


def run_load(
    conversation: Conversation, port: int, path: str, seconds: float, cookie: str = ""
) -> int:
    async def run() -> int:
        deadline = time.monotonic() + seconds
        talks = [conversation(port, path, cookie, deadline) for _ in range(CONNECTIONS)]
        return sum(await asyncio.gather(*talks))

    return asyncio.run(run())
