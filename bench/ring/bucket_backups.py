"""Backs up a worker to a distant bucket: its first round, its stop, and its requests."""

import shutil
import sqlite3
import time
from contextlib import closing
from itertools import count
from pathlib import Path

from bench.ring.backups import (
    BUSY_ROWS,
    DEFAULT_KEYS,
    KEYS_PER_DATABASE,
    VNODES,
    Site,
    find_child,
    peak_megabytes,
    send_write,
)
from bench.ring.bucket import Bucket, distant_bucket, has_buckets
from bench.ring.recovery import time_command
from bench.ring.relay import Requests
from bench.ring.tenants import INTERVAL_SECONDS
from bench.ring.workers import Library
from bench.routing.servers import Server
from bench.workloads import Figures

BUSY_VNODES = 20


def _read_rows(path: Path) -> list[tuple[bytes]]:
    with closing(sqlite3.connect(path)) as database:
        return database.execute("SELECT text FROM notes ORDER BY rowid").fetchall()


class _BucketSite(Site):
    def __init__(self, library: Library, bucket: Bucket) -> None:
        super().__init__(library)
        self._bucket = bucket
        self._location = bucket.url
        self._busy_files: dict[int, Path] = {}

    def fill_vnodes(self, quiet: int, busy_rows: int) -> None:
        """Give each busy tenant a vnode of its own."""
        self.fill(quiet, busy=0)
        for number in count(quiet):
            vnode = self._ring.number(str(number))
            if vnode not in self._busy_files:
                self._busy_files[vnode] = self._add_tenant(number, busy_rows, is_busy=True)
            if len(self._busy_files) == BUSY_VNODES:
                return

    def write_once(self, worker: Server) -> None:
        for _, path in self._busy:
            send_write(worker, path)

    def finish_round(self, since: float | None = None) -> Requests:
        """Wait for a round that begins from now on.  Return the requests since the last call."""
        self._bucket.wait_for_round(VNODES, since or time.time())
        return self._bucket.relay.take_requests()

    def count_saved(self) -> int:
        """Return how many busy vnodes a restore brings back with all of their writes."""
        target = self._folder.with_name("restored")
        vnodes = f"--vnode={','.join(map(str, self._busy_files))}"
        time_command(self._cluster, self._ring.name, "restore", self._location, str(target), vnodes)
        saved = sum(
            _read_rows(path) == _read_rows(target / str(vnode) / path.name)
            for vnode, path in self._busy_files.items()
        )
        shutil.rmtree(target)
        self._bucket.relay.take_requests()
        return saved


def _measure_first_start(site: _BucketSite) -> Figures:
    """The stop follows a round closely, so that only the last round can store the writes."""
    started_at = time.time()
    with site.running(has_backup=True) as worker:
        requests = site.finish_round(started_at)
        seconds = time.monotonic() - requests.first_at
        child = find_child(worker)
        site.finish_round()
        site.write_once(worker)
        child_mb = peak_megabytes(worker, child)
    return {
        "backup_first_seconds": seconds,
        "backup_child_mb": child_mb,
        "bucket_saved_light": site.count_saved(),
    }


def _measure_restart(site: _BucketSite) -> Figures:
    started_at = time.time()
    with site.running(has_backup=True) as worker:
        first = site.finish_round(started_at)
        seconds = time.monotonic() - first.first_at
        child = find_child(worker)
        site.finish_round()  # the first round's pruning can continue during this one
        idle = site.finish_round()
        site.write_once(worker)
        busy = site.finish_round()
        with site.writing(worker, 1.5 * INTERVAL_SECONDS, {}):
            pass
        child_mb = peak_megabytes(worker, child)
        stopped_at = time.monotonic()
    stop_seconds = time.monotonic() - stopped_at
    return {
        "backup_child_mb": child_mb,
        "bucket_restart_seconds": seconds,
        "bucket_restart_requests": first.total,
        "bucket_saved_busy": site.count_saved(),
        "bucket_stop_seconds": stop_seconds,
        "bucket_idle_requests": idle.total,
        "bucket_idle_puts": idle.puts,
        "bucket_idle_gets": idle.gets,
        "bucket_pass_puts": (busy.puts - idle.puts) / BUSY_VNODES,
        "bucket_pass_gets": (busy.gets - idle.gets) / BUSY_VNODES,
    }


def back_up_to_bucket(library: Library, rows: int) -> Figures:
    """With the default of ``--keys``, the databases are the same as in "ring-backup-many"."""
    if not has_buckets(library):
        return {}
    quiet = max(0, rows // KEYS_PER_DATABASE - BUSY_VNODES)
    with distant_bucket(library) as bucket, _BucketSite(library, bucket) as site:
        site.fill_vnodes(quiet, max(1, BUSY_ROWS * rows // DEFAULT_KEYS))
        first = _measure_first_start(site)
        second = _measure_restart(site)
    child_mb = max(first["backup_child_mb"], second["backup_child_mb"])
    return first | second | {"backup_child_mb": child_mb}
