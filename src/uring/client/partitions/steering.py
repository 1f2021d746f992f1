"""The requests by which ``uring partitions`` shows and steers partitions."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

from uring.client.rest import RestClient
from uring.errors import NotFound


async def act(client: RestClient, name: str, action: str, body: dict[str, Any]) -> dict[str, Any]:
    """Carry out an action, and return the partitions ``name`` as they are then."""
    try:
        return await client._do("POST", f"/partitions/{quote(name, safe='')}/{action}", body)
    except NotFound:
        if "balance" not in await look(client, name):
            raise NotFound("this node has an older release, which cannot do that") from None
        raise


async def look(client: RestClient, name: str) -> dict[str, Any]:
    """Return the partitions ``name``, also from a node of an older release.  Raises NotFound."""
    for each in await client.all_partitions():
        if each["name"] == name:
            return each
    raise NotFound(f"there are no partitions {name!r}")
