"""Restores and recovers a worker's databases from a distant bucket, beside ``rclone copy``."""

import os
import shutil

from bench.ring.backups import KEYS_PER_DATABASE
from bench.ring.bucket import Bucket, distant_bucket, has_buckets
from bench.ring.recovery import VNODES, Loss
from bench.ring.workers import Library
from bench.workloads import Figures


class _BucketLoss(Loss):
    def __init__(self, library: Library, databases: int, bucket: Bucket) -> None:
        super().__init__(library, databases)
        self._bucket = bucket
        self._location = bucket.url

    def copy(self) -> float:
        target = self._place / "copied"
        os.sync()
        seconds = self._bucket.time_rclone(target)
        shutil.rmtree(target)
        return seconds

    def _wait_for_first_backup(self) -> None:
        self._bucket.wait_for_round(VNODES, since=0)


def load_from_bucket(library: Library, rows: int) -> Figures:
    if not has_buckets(library):
        return {}
    databases = max(1, rows // KEYS_PER_DATABASE)
    with distant_bucket(library) as bucket, _BucketLoss(library, databases, bucket) as loss:
        loss.prepare()
        loss.copy()  # the first reader would fill the server's caches for the others
        bucket.relay.take_requests()
        rclone_seconds = loss.copy()
        rclone_requests = bucket.relay.take_requests().total
        restore_seconds = loss.restore()
        restore_requests = bucket.relay.take_requests().total
        figures = loss.recover()  # last, because the new owner adds objects
        recovery_requests = bucket.relay.take_requests().total
    return {
        **figures,
        "restore_seconds": restore_seconds,
        "rclone_seconds": rclone_seconds,
        "restore_per_rclone": restore_seconds / rclone_seconds,
        "recovery_per_rclone": figures["recovery_seconds"] / rclone_seconds,
        "rclone_requests": rclone_requests,
        "restore_requests": restore_requests,
        "recovery_requests": recovery_requests,
    }
