"""The Python client: keys, watches, locks, elections, schedules, timers, settings and partitions.

:mod:`uring.client.sync` has the ``Client`` for blocking code, :mod:`uring.client.asyncio` the one
for asyncio, and this module the one for Twisted.  No other name here needs Twisted::

    async with Client("127.0.0.1:8081") as client, client.lock("account-7") as lock:
        await lock.put("balance/7", "100")

A call that fails raises one of :mod:`uring.errors`, whose attribute ``definite`` is false if the
call may still take effect.

Start with ``base.py``, which has the methods that all three classes share.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from uring.client.fencing import LockLost as LockLost
    from uring.client.groups import Group as Group
    from uring.client.groups import Member as Member
    from uring.client.locks.elections import Election as Election
    from uring.client.locks.elections import Leader as Leader
    from uring.client.locks.elections import Leadership as Leadership
    from uring.client.locks.errors import LockTimeout as LockTimeout
    from uring.client.locks.errors import LockUnavailable as LockUnavailable
    from uring.client.locks.errors import SelfDeadlock as SelfDeadlock
    from uring.client.locks.lock import Lock as Lock
    from uring.client.partitions.owners import Owner as Owner
    from uring.client.partitions.partition import Partition as Partition
    from uring.client.partitions.partitions import Partitions as Partitions
    from uring.client.results import Item as Item
    from uring.client.results import Page as Page
    from uring.client.results import Reply as Reply
    from uring.client.results import RingNode as RingNode
    from uring.client.results import Swap as Swap
    from uring.client.results import TxnResult as TxnResult
    from uring.client.schedules.control import PastRun as PastRun
    from uring.client.schedules.run import Run as Run
    from uring.client.schedules.schedule import Schedule as Schedule
    from uring.client.settings import Settings as Settings
    from uring.client.timers.records import Timer as Timer
    from uring.client.timers.timers import Timers as Timers
    from uring.client.transactions import compare as compare
    from uring.client.transactions import delete_op as delete_op
    from uring.client.transactions import get_op as get_op
    from uring.client.transactions import put_op as put_op
    from uring.client.twisted import Client as Client
    from uring.client.watches.subscription import Subscription as Subscription
    from uring.client.watches.watch import Change as Change
    from uring.client.watches.watch import Snapshot as Snapshot
    from uring.client.watches.watch import Watch as Watch
    from uring.client.websocket_session import WebSocketSession as WebSocketSession

_MODULES = {
    "fencing": ("LockLost",),
    "groups": ("Group", "Member"),
    "locks.elections": ("Election", "Leader", "Leadership"),
    "locks.errors": ("LockTimeout", "LockUnavailable", "SelfDeadlock"),
    "locks.lock": ("Lock",),
    "partitions.owners": ("Owner",),
    "partitions.partition": ("Partition",),
    "partitions.partitions": ("Partitions",),
    "results": ("Item", "Page", "Reply", "RingNode", "Swap", "TxnResult"),
    "schedules.control": ("PastRun",),
    "schedules.run": ("Run",),
    "schedules.schedule": ("Schedule",),
    "settings": ("Settings",),
    "timers.records": ("Timer",),
    "timers.timers": ("Timers",),
    "transactions": ("compare", "delete_op", "get_op", "put_op"),
    "twisted": ("Client",),
    "watches.subscription": ("Subscription",),
    "watches.watch": ("Change", "Snapshot", "Watch"),
    "websocket_session": ("WebSocketSession",),
}

if not TYPE_CHECKING:  # which would take every name for a valid one
    __all__ = sorted(name for names in _MODULES.values() for name in names)

    def __getattr__(name: str) -> object:
        """Import a name when it is first used: most programs need few of them."""
        for module, names in _MODULES.items():
            if name in names:
                globals()[name] = getattr(import_module(f"{__name__}.{module}"), name)
                return globals()[name]
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
