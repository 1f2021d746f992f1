"""The key of the process whose keeper acts on etcd, where no node has a keeper."""

from __future__ import annotations

from uring.keyspace.records import SYSTEM

KEY = SYSTEM + b"keeper"
"""The process that created this key is the leader, as long as its lease lasts."""
_RULES = b"rules=2"
"""Marks keepers that balance by load, contain crashes, and pause partitions."""


def leader_value(host: str, pid: int) -> bytes:
    return f"{host} {pid} ".encode() + _RULES


def old_keeper(value: bytes) -> str | None:
    """Return the host and the process ID of a leader of an older release; None for others."""
    return None if b" rules=" in value else value.decode(errors="replace")
