"""Ring members: workers that own shares of data (vnodes) and hand them over to each other.

For example::

    client = Client("127.0.0.1:8081", timeout=5.0)
    node = RingMember(client, "n1", "127.0.0.1", 9001, "instance-1", vnodes)
    await node.start()
    if node.serves(vnode): ...

``vnodes`` is your implementation of :class:`Vnodes`, which reads and writes the data in chunks.

Start with ``member.py``.
"""

from uring.client.ring.handoff import Vnodes
from uring.client.ring.member import RingMember

__all__ = ["RingMember", "Vnodes"]
