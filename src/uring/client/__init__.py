"""Clients of a running cluster: this one is for Twisted.

:mod:`uring.client.sync` has the client for blocking code, and :mod:`uring.client.asyncio` that for
asyncio.  Of the names here, only ``Client`` needs Twisted::

    async with Client("127.0.0.1:8081") as client:
        await client.put("beep", "boop")

What goes wrong is raised as one of :mod:`uring.errors`; its ``definite`` says whether the request
may still take effect.

Start with ``base.py``, which has the methods that all three classes share.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from uring.client.fencing import LockLost
    from uring.client.groups import Group, Member
    from uring.client.locks.elections import Election, Leader, Leadership
    from uring.client.locks.lock import Lock, LockTimeout
    from uring.client.partitions.owners import Owner
    from uring.client.partitions.partition import Partition
    from uring.client.partitions.partitions import Partitions
    from uring.client.results import Item, Page, Reply, RingNode, Swap, TxnResult
    from uring.client.schedules.control import PastRun
    from uring.client.schedules.schedule import Run, Schedule
    from uring.client.settings import Settings
    from uring.client.transactions import compare, delete_op, get_op, put_op
    from uring.client.twisted import Client
    from uring.client.watches.subscription import Subscription
    from uring.client.watches.watch import Change, Snapshot, Watch
    from uring.client.websocket_session import WebSocketSession

__all__ = [
    "Change",
    "Client",
    "Election",
    "Group",
    "Item",
    "Leader",
    "Leadership",
    "Lock",
    "LockLost",
    "LockTimeout",
    "Member",
    "Owner",
    "Page",
    "Partition",
    "Partitions",
    "PastRun",
    "Reply",
    "RingNode",
    "Run",
    "Schedule",
    "Settings",
    "Snapshot",
    "Subscription",
    "Swap",
    "TxnResult",
    "Watch",
    "WebSocketSession",
    "compare",
    "delete_op",
    "get_op",
    "put_op",
]

_MODULES = {
    "fencing": ("LockLost",),
    "groups": ("Group", "Member"),
    "locks.elections": ("Election", "Leader", "Leadership"),
    "locks.lock": ("Lock", "LockTimeout"),
    "partitions.owners": ("Owner",),
    "partitions.partition": ("Partition",),
    "partitions.partitions": ("Partitions",),
    "results": ("Item", "Page", "Reply", "RingNode", "Swap", "TxnResult"),
    "schedules.control": ("PastRun",),
    "schedules.schedule": ("Run", "Schedule"),
    "settings": ("Settings",),
    "transactions": ("compare", "delete_op", "get_op", "put_op"),
    "twisted": ("Client",),
    "watches.subscription": ("Subscription",),
    "watches.watch": ("Change", "Snapshot", "Watch"),
    "websocket_session": ("WebSocketSession",),
}

if not TYPE_CHECKING:  # which would take every name for a valid one

    def __getattr__(name: str) -> object:
        """Import a name when it is first used: most programs need few of them."""
        for module, names in _MODULES.items():
            if name in names:
                globals()[name] = getattr(import_module(f"{__name__}.{module}"), name)
                return globals()[name]
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
