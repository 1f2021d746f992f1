"""Runs uvicorn in the test's event loop."""

import asyncio
import socket
from contextlib import asynccontextmanager

import httpx
import uvicorn

from contrib.cluster import free_ports
from tests.integrations.asgi.support import eventually
from tests.support.servers import HOST
from tests.support.waiting import WAIT_SECONDS


@asynccontextmanager
async def serving(router, lifespan="auto"):
    """Yield the server, whose ``http`` is a client, and whose ``task`` ends when it has stopped."""
    (port,) = free_ports(1)
    config = uvicorn.Config(router, lifespan=lifespan, log_config=None, ws="none", access_log=False)
    server = uvicorn.Server(config)
    server.task = asyncio.create_task(server.serve([socket.create_server((HOST, port))]))
    options = {"timeout": WAIT_SECONDS, "verify": False, "trust_env": False}
    try:
        await eventually(lambda: server.started)
        async with httpx.AsyncClient(base_url=f"http://{HOST}:{port}", **options) as server.http:
            yield server
    finally:
        server.should_exit = True
        await asyncio.wait([server.task], timeout=WAIT_SECONDS)
        await router.client.close()
