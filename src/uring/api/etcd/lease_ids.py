"""Lease IDs, which are signed in etcd's API and unsigned in the keyspace.  Both have 64 bits."""

from __future__ import annotations

from uring.keyspace.leases import ID_END


def unsigned(lease: int) -> int:
    return lease % ID_END


def signed(lease: int) -> int:
    return lease - ID_END if lease >= ID_END // 2 else lease
