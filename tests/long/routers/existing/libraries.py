"""Each application works with the guide's line, and fails without it."""

import asyncio
import json
import subprocess
import tempfile

from tests.long.routers.existing import clients, sources, visitor
from tests.long.routers.existing.serving import UVICORN_WORKERS, Service, eventually
from tests.long.runner import none_of
from tests.support.programs import environment, killed, python

SESSIONS = 12
VISITS = 6
ROUNDS_MAX = 10
"""Without a router, all connections of a round can happen to reach the right process."""


async def chromium(url):
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as folder:
        command = python("-m", visitor.__name__, url, VISITS, folder)
        output = await asyncio.to_thread(subprocess.check_output, command, env=environment(folder))
    return json.loads(output)


APPLICATIONS = {
    "mcp": (sources.MCP, [clients.mcp_http, clients.mcp_stateless]),
    "mcp_sse": (sources.MCP_SSE, [clients.mcp_sse]),
    # Chromium can send all of a visit's events over one connection, and so to one process.
    "gradio": (sources.GRADIO, [clients.gradio_api, chromium]),
    "nicegui": (sources.NICEGUI, [chromium]),
    "socketio": (sources.SOCKETIO, [clients.socketio_room]),
    "channels": (sources.CHANNELS, [clients.channels_room]),
    "carts": (sources.CARTS, [clients.shopping]),
}
"""The first client of each must fail without the router."""
LAYOUTS = {"workers": (1, *UVICORN_WORKERS), "nginx": (3,)}


async def _round(client, url):
    """Return the number of sessions, and all failures."""
    with clients.hidden_mcp_failures() as hidden:
        if client is chromium:
            outcomes = await chromium(url)
        else:
            sessions = (clients.failure_of(client(url)) for _ in range(SESSIONS))
            outcomes = await asyncio.gather(*sessions)
    return len(outcomes), [*filter(None, outcomes), *hidden]


async def _fails_without_router(service, source, client):
    def startups():
        return sum(each.output.count("Application startup complete") for each in servers)

    servers = service.site.workers
    with killed(*servers):
        service.install(sources.without_router(source))
        before = startups()
    await eventually(lambda: startups() == before + 3, "three workers have started")
    for server in servers:
        server.wait_until_listening()
    for _ in range(ROUNDS_MAX):
        _, failures = await _round(client, service.url)
        if failures:
            return f"without the router, it fails: {failures[0]!r}", True
    return "without the router, it fails", False


async def library(application, layout, site):
    source, its_clients = APPLICATIONS[application]
    service = Service(site, source)
    await service.start(*LAYOUTS[layout])
    checks = []
    for client in its_clients:
        count, failures = await _round(client, service.url)
        checks.append(none_of(f"{client.__name__}: failures in {count} sessions", failures))
    checks.append(service.no_tracebacks())
    return [*checks, await _fails_without_router(service, source, its_clients[0])]
