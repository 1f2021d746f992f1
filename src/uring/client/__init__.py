"""The Python client: keys, watches, locks, elections, schedules, timers, partitions and rings.

Import ``Client`` from :mod:`uring.client.sync` for blocking code, from :mod:`uring.client.asyncio`
for asyncio, or from this module for Twisted.  The other names in this module work without Twisted.
For example::

    async with Client("127.0.0.1:8081") as client, client.lock("account-7") as lock:
        await lock.put("balance/7", "100")

A failed call raises a ``UringError``, which each of these modules offers with its subclasses.  If
the exception's ``definite`` attribute is False, the call may still take effect.

Start with ``base.py``, which defines the methods that all three clients share.  Each feature, such
as ``locks``, ``jobs``, ``named_rings`` or ``routers``, has a package or a module of its own, and
builds on ``calls``, ``leases`` and ``watches``.  Those reach the nodes through ``transport``.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from uring.client.exports.async_names import *  # noqa: F403
    from uring.client.twisted import Client as Client

_MODULES = {
    "assignments.assignment": ("Assignment",),
    "assignments.assignments": ("AssignmentInfo", "Assignments"),
    "leases.fencing": ("LockLost",),
    "groups": ("Group", "Member"),
    "locks.elections": ("Election", "Leader", "Leadership"),
    "locks.errors": ("LockTimeout", "LockUnavailable", "SelfDeadlock"),
    "locks.lock": ("Lock",),
    "named_rings.errors": ("NotOwner",),
    "named_rings.ring": ("Ring",),
    "named_rings.storage": ("VnodeStorage",),
    "named_rings.worker": ("RingWorker",),
    "partitions.partition": ("Partition",),
    "partitions.partitions": ("Partitions",),
    "exports.errors": (
        *("BadRequest", "CertificateExpired", "CertificateNotValidYet", "CertificateRefused"),
        *("Compacted", "Conflict", "DiskFull", "Forbidden"),
        *("FutureRevision", "IdempotencyKeyReused", "InternalError", "InvalidType"),
        *("InvalidValue", "MethodNotAllowed", "NoLeader", "NotFound"),
        *("NotLeader", "NotMember", "NotSupported", "OtherCluster", "OutcomeUnknown"),
        *("Overloaded", "OwnCertificateExpired", "PathTooLong", "PreconditionFailed"),
        *("ProtocolError", "StampExpired", "StillLearning", "TlsFailed"),
        *("TlsNotSpoken", "TlsRequired", "TooLarge", "TooManyFailures", "TooManyRequests"),
        *("Unauthorized", "Unavailable", "UnknownMethod", "Unreachable"),
        *("UnsupportedEncoding", "UpgradeRequired", "UringError", "WrongCertificate"),
        *("WrongHost",),
    ),
    "jobs.retry_options": ("GiveUp", "Snooze"),
    ".core.rate_limits.errors": ("RateLimited",),
    "rate_limits.rate_limit": ("RateLimit",),
    "results": ("Item", "Owner", "Page", "Reply", "RingNode", "Swap", "TxnResult"),
    "health": ("Health", "HealthProblem"),
    "jobs.log_filter": ("JobLogFilter",),
    "jobs.past_run": ("PastRun",),
    "jobs.run": ("Run", "TimerRun"),
    "jobs.schedules.schedule": ("Schedule",),
    "live_settings": ("Settings",),
    "jobs.timers.editing.filters": ("NO_KEY",),
    "jobs.timers.records": ("Timer", "TimerArguments"),
    "jobs.timers.timers": ("Timers",),
    ".core.recipes.transactions": ("compare", "delete_op", "get_op", "put_op"),
    "twisted": ("Client",),
    "watches.subscription": ("Subscription",),
    "watches.watch": ("Change", "Snapshot", "Watch"),
    "websocket_session": ("WebSocketSession",),
}
"""The public names, by their module's name in a relative import without its first dot."""

if not TYPE_CHECKING:  # with __getattr__, a type checker would accept misspelt names
    __all__ = sorted(name for names in _MODULES.values() for name in names)

    def __getattr__(name: str) -> object:
        """Import a public name on first use, because most programs need only a few names."""
        for module, names in _MODULES.items():
            if name in names:
                globals()[name] = getattr(import_module(f".{module}", __name__), name)
                return globals()[name]
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
