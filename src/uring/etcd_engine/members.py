"""The part of an engine that concerns members and their disks, which etcd has instead."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import Deferred, fail

from uring.engine.interface import BackupSource
from uring.errors import NotSupported
from uring.keyspace.commands import Call, Range
from uring.keyspace.records import KeyValue


def not_supported(what: str) -> NotSupported:
    return NotSupported(f"{what}, because the data of this cluster is stored in etcd")


class WithoutMembers:
    """See Engine."""

    __slots__ = ()

    def gauges(self) -> dict[str, float]:
        return {"disk_free_bytes": -1}

    def cluster(self) -> list[dict[str, Any]]:
        return []

    def members(self) -> dict[int, str]:
        return {}

    def _no_members(self, *arguments: Any) -> Deferred[Any]:
        return fail(not_supported("there are no members to manage; use etcdctl"))

    add_member = remove_member = transfer_leadership = _no_members

    def probe_disk(self) -> Deferred[dict[str, Any]]:
        return fail(not_supported("there is no disk to measure"))

    def stamp(self) -> None:
        """etcd cannot count the requests, so markers end by time."""

    def is_finished(self, call: Call) -> bool:
        return False

    def joins(self) -> dict[int, int]:
        return {}

    def peek(self, query: Range) -> tuple[KeyValue, ...]:
        return ()

    def begin_backup(self, stale: bool = False) -> BackupSource:
        raise not_supported("there are no backups; use `etcdctl snapshot save`")
