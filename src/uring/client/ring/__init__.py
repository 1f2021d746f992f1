"""Nodes of the ring: programs that own vnodes, and hand them over to each other.

    client = Client("127.0.0.1:8081", timeout=5.0)
    node = RingMember(client, "n1", "127.0.0.1", 9001, "instance-1", vnodes)
    await node.start()
    if node.serves(vnode): ...

``vnodes`` is your storage of vnodes (:class:`Vnodes`), which sends and receives them in chunks.
Start with ``member.py``.
"""

from uring.client.ring.handoff import Vnodes
from uring.client.ring.member import RingMember

__all__ = ["RingMember", "Vnodes"]
