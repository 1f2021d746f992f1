"""The results of batches, of single commands on a WebSocket, and of calls for the ring."""

from __future__ import annotations

from typing import Any

from attrs import define, frozen

from uring.client.errors import parsing
from uring.client.transport import Status


@define(unsafe_hash=True)  # one is made for each command, and a frozen class would be slower
class Reply(Status):
    """One reply: ``code`` is the status as in HTTP, ``error`` the problem if it was refused."""

    rid: int | None
    code: int
    data: Any
    error: Any = None


@frozen
class RingNode:
    """One node of the ring and the vnodes it owns."""

    id: str
    vnodes: tuple[int, ...]


def parse_ring(answer: Any) -> list[RingNode]:
    """Return the nodes of a ring, in the order of adding.  Raises ProtocolError."""
    with parsing(answer, "a ring"):
        return [RingNode(str(node["id"]), tuple(map(int, node["vnodes"]))) for node in answer]
