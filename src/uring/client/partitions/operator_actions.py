"""The requests that ``uring partitions`` sends to inspect and control partition sets."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from uring.client.calls.cluster import ClusterCalls
from uring.errors import Forbidden, NotFound


async def act(client: ClusterCalls, name: str, action: str, body: dict[str, Any]) -> dict[str, Any]:
    try:
        return await client._do("Steer", {"name": name, "action": action, **body})
    except NotFound:
        if "balance" not in await look(client, name):
            raise NotFound("this node has an older release, which cannot do that") from None
        raise


async def look(client: ClusterCalls, name: str) -> dict[str, Any]:
    """Return the status of the set ``name``, or raise NotFound.  Works with older nodes too."""
    with suppress(NotFound):
        return await client._do("GetPartitions", {"name": name})
    with suppress(Forbidden):  # the access token may cover this set, but not listing all sets
        for each in await client.all_partitions():
            if each["name"] == name:
                return each
    raise NotFound(f"there are no partitions {name!r}")
