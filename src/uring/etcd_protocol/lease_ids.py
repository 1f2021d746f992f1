"""Lease IDs, which are signed in etcd's API and unsigned in the keyspace.  Both have 64 bits."""

from __future__ import annotations

_ID_END = 1 << 64


def unsigned(lease: int) -> int:
    return lease % _ID_END


def signed(lease: int) -> int:
    return lease - _ID_END if lease >= _ID_END // 2 else lease
