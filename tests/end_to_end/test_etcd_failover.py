"""A client of etcd's API while there is no leader."""

import json
from base64 import b64encode
from typing import Any

import treq
from twisted.web.client import ResponseFailed

from contrib.cluster import free_ports
from tests.end_to_end.base import START_SECONDS, ProcessTestCase
from tests.selection import slow

KEY = b64encode(b"a").decode()
COUNT = 20


@slow
class FailoverTests(ProcessTestCase):
    async def test_watch(self) -> None:
        """A watch goes on after most nodes have failed for a time, and gets each change once."""
        cluster = self.cluster(3)
        ports = free_ports(3)
        for server, port in zip(cluster.servers, ports, strict=True):
            server.options = (*server.options, f"--etcd=127.0.0.1:{port}")
        await cluster.start(START_SECONDS)
        await cluster.join(START_SECONDS)
        leader = await self.leader(*cluster.clients)
        other = leader % 3  # the index of another node
        url, lines = f"http://127.0.0.1:{ports[other]}/v3", bytearray()
        create = {"create_request": {"key": KEY}}
        response = await treq.post(f"{url}/watch", json=create, unbuffered=True)
        watching = treq.collect(response, lines.extend)
        for server in cluster.servers:
            if server is not cluster.servers[other]:
                await server.die()

        async def is_alone() -> bool:
            return bool((await cluster.clients[other].status())["unavailable"])

        await self.until(is_alone)
        cluster.servers[leader - 1].start()

        async def put() -> bool:
            response = await treq.post(f"{url}/kv/put", json={"key": KEY}, persistent=False)
            await response.content()
            return bool(response.code == 200)

        for _ in range(COUNT):
            await self.until(put)

        def versions() -> list[int]:
            results: list[Any] = [json.loads(line)["result"] for line in lines.splitlines()]
            events = [event for result in results for event in result.get("events", ())]
            return [int(event["kv"]["version"]) for event in events]

        async def is_complete() -> bool:
            return len(versions()) >= COUNT

        await self.until(is_complete)
        self.assertEqual(versions(), list(range(1, len(versions()) + 1)))
        self.assertFalse(watching.called)
        await cluster.servers[other].die()
        await watching.addErrback(lambda failure: failure.trap(ResponseFailed))
