"""Determines which role and keys a request needs, and whether a token grants them."""

from collections.abc import Iterable, Iterator

from attrs import frozen

from uring.core.auth.tokens import Token
from uring.core.keyspace.commands import (
    Command,
    Compact,
    DeleteRange,
    GetLease,
    GetLeases,
    Once,
    Op,
    Put,
    Query,
    RaiseCounters,
    Range,
    Step,
    Txn,
)
from uring.core.keyspace.keys import AUTH, after
from uring.core.keyspace.records import CLIENT, SYSTEM
from uring.core.keyspace.txn_validation import only_reads
from uring.core.recipes.routers import router_prefix
from uring.errors import Forbidden

_LEVELS = {"read": 0, "write": 1, "admin": 2}
ROUTER_SECRETS = SYSTEM + b"router-secret/"
"""The prefix of the routers' secrets.  No route can read, watch or export keys under it."""


@frozen
class Permission:
    """The role that a request needs, and the key ranges it accesses as (start, end) pairs."""

    role: str
    ranges: tuple[tuple[bytes, bytes], ...] = ()


READ = Permission("read")
ADMIN = Permission("admin")


def needed(request: Command | Query) -> Permission:
    """Return the permission that a command or query needs."""
    # A Step stores its idempotency key, so it needs the write role even if its command only reads.
    if isinstance(request, Step):
        return Permission("write", needed(request.command).ranges)
    if isinstance(request, Once):
        return needed(request.command)
    if isinstance(request, Put | DeleteRange | Txn | Range):
        ranges = tuple(dict.fromkeys(_ranges(request)))
        if len(ranges) == 1 and ranges[0][0].startswith(ROUTER_SECRETS) and not ranges[0][1]:
            return _for_router_secret(ranges[0][0])
        return Permission("read" if only_reads(request) else "write", ranges)
    if isinstance(request, Compact | RaiseCounters):
        return ADMIN
    # Access to a lease's keys is checked later, once the keys are known.  See
    # uring.request_handlers.auth.authorization.
    return READ if isinstance(request, GetLease | GetLeases) else Permission("write")


def _for_router_secret(key: bytes) -> Permission:
    """A router's secret is for those who may write all of its keys, even if they only read it."""
    prefix = CLIENT + router_prefix(key.removeprefix(ROUTER_SECRETS).decode()).encode()
    return Permission("write", ((prefix, after(prefix)),))


def _ranges(op: Op) -> Iterator[tuple[bytes, bytes]]:
    if isinstance(op, Txn):
        for compare in op.compares:
            yield compare.key, compare.end
        for each in (*op.then, *op.otherwise):
            yield from _ranges(each)
    else:
        yield op.key, b"" if isinstance(op, Put) else op.end


def refusal(token: Token, needed: Permission) -> Forbidden | None:
    """Return a Forbidden error if ``token`` lacks the ``needed`` permission, or else None."""
    role = needed.role
    if any(name <= AUTH < (end or name + b"\0") for name, end in needed.ranges):
        role = "admin"
    if _LEVELS[token.role] < _LEVELS[role]:
        return Forbidden(f"the role {role} is required, and this token has the role {token.role}")
    if role != "read" and token.prefixes and any(name[:1] == SYSTEM for name, _ in needed.ranges):
        return Forbidden("a token without prefixes is required, and this one has prefixes")
    return outside(token, needed.ranges)


def outside(token: Token, ranges: Iterable[tuple[bytes, bytes]]) -> Forbidden | None:
    """Return a Forbidden error if any range is outside the token's prefixes, or else None."""
    if not token.prefixes:
        return None
    prefixes = tuple(CLIENT + prefix.encode() for prefix in token.prefixes)
    for name, end in ranges:
        if not end and name.startswith(prefixes):
            # Fast path for single keys, because a lease or transaction can have thousands of them.
            continue
        if name[:1] == CLIENT and not any(
            name.startswith(prefix) and end <= after(prefix) for prefix in prefixes
        ):
            where = ", ".join(repr(prefix[:64]) for prefix in token.prefixes)
            key = name[1:65].decode(errors="replace")
            return Forbidden(
                f"this token gives access to keys that begin with {where}, not to {key!r}"
            )
    return None
