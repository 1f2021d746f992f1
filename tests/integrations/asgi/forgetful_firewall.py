"""Checks which connections between workers count as dead.  It needs a network namespace."""

import asyncio
import subprocess
import sys

from contrib import sandbox
from tests.integrations.asgi.support import eventually
from tests.support.waiting import WAIT_SECONDS
from uring.client.routers.links import Event, Link
from uring.utils.runtime.asyncio import AsyncioRuntime

PATIENCE = 1.0
accepted = []
"""The servers' ends, which the garbage collector would close."""
RULES = "table inet t {{ chain c {{ type filter hook input priority 0; {rule}; }}; }}"


class Connection:
    """Stands in for a ``Channel`` whose handshake is complete."""

    def hand_over(self, link):
        self.link = link
        return self.stream

    def data_received(self, data):
        self.link.data_received(data)

    def connection_lost(self, error):
        self.link.connection_lost(error)


async def link_to_deaf_server(port):
    await asyncio.start_server(lambda *streams: accepted.append(streams), "127.0.0.1", port)
    connection = Connection()
    network = AsyncioRuntime().network(None)
    connection.stream = await network.connect(f"127.0.0.1:{port}", connection, WAIT_SECONDS)
    return Link(connection, PATIENCE)


async def main():
    stalled, quiet, sending, waiting = [await link_to_deaf_server(9000 + it) for it in range(4)]
    for port in (9002, 9003):
        subprocess.run(["nft", RULES.format(rule=f"tcp dport {port} drop")], check=True)
    stalled.send(Event({"body": bytes(32 << 20)}))
    sending.send(Event({"body": b"lost"}))
    await eventually(lambda: sending.is_closed and waiting.is_closed, "dead connections close")
    await asyncio.sleep(2 * PATIENCE)
    assert stalled.is_congested, "a stalled reader has been cut off"
    assert not quiet.is_closed, "a quiet connection has been closed"


if __name__ == "__main__":
    if not sandbox.is_inside():
        sys.exit(sandbox.run_inside(__spec__.name, []))
    sandbox.run("ip", "link", "set", "lo", "up")
    asyncio.run(main())
