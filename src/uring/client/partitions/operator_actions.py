"""The requests that ``uring partitions`` sends to inspect and control partition sets."""

from typing import Any

from uring.client.calls.cluster import ClusterCalls


async def act(client: ClusterCalls, name: str, action: str, body: dict[str, Any]) -> dict[str, Any]:
    return await client._do("Steer", {"name": name, "action": action, **body})


async def look(client: ClusterCalls, name: str) -> dict[str, Any]:
    return await client._do("GetPartitions", {"name": name})
