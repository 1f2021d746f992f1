"""Recovers a lost worker's databases, beside ``uring ring restore`` of the same backup."""

import os
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from bench.cluster import ClusterFailed, megabytes_of
from bench.ring.backups import GROWTH, KEYS_PER_DATABASE, create_database, find_children, poll
from bench.ring.workers import MOVE_SECONDS_MAX, Library
from bench.routing.servers import Server, Servers
from bench.uring import Uring
from bench.workloads import Figures
from uring.client.sync import Client

VNODES = 64
ROWS = 480
"""A database then has 0.5 MB.  With the default of ``--keys``, there are 2,000 of them."""
POLL_SECONDS = 0.1


def _megabytes_with_children(worker: Server, field: str) -> float:
    total = megabytes_of(worker.pid, field)
    for child in find_children(worker):
        with suppress(OSError, IndexError):  # it has exited meanwhile
            total += megabytes_of(child, field)
    return total


def time_command(cluster: Uring, ring: str, *arguments: str) -> float:
    """Return the duration of a command of ``uring ring``."""
    command = [sys.executable, "-m", "uring", "ring", *arguments, f"--ring={ring}"]
    environment = {**cluster.environment(), "URING_ENDPOINTS": ",".join(cluster.endpoints)}
    began = time.monotonic()
    subprocess.run(
        command, env=environment, stdout=subprocess.DEVNULL, check=True, timeout=MOVE_SECONDS_MAX
    )
    return time.monotonic() - began


class Loss(ExitStack):
    """A ring in which "b" has backed up all vnodes, and "a" loads them."""

    def __init__(self, library: Library, databases: int) -> None:
        super().__init__()
        self._cluster = library.cluster
        self._databases = databases
        place = self.enter_context(tempfile.TemporaryDirectory(dir=self._cluster.directory))
        self._place = Path(place)
        self._backup = self._place / "backup"
        self._location = str(self._backup)
        self._client = self.enter_context(Client(*self._cluster.endpoints))
        self._ring = self._client.ring(self._place.name)

    def prepare(self) -> None:
        self._ring.create(VNODES)
        self._backup.mkdir()
        for number in range(self._databases):
            path = self._place / f"b/vnodes/{self._ring.number(str(number))}/{number}.sqlite3"
            path.parent.mkdir(parents=True, exist_ok=True)
            create_database(path, ROWS, "wal")
        with Servers(self._cluster) as servers:
            self._start(servers, "b")
            self._wait_for_first_backup()
        self._cluster.wait_for("the lease's end", lambda: not self._worker("b")["alive"])
        shutil.rmtree(self._place / "b")

    def restore(self) -> float:
        target = self._place / "restored"
        os.sync()
        seconds = self._time_command("restore", self._location, str(target))
        self._check_files(target)
        shutil.rmtree(target)
        return seconds

    def recover(self) -> Figures:
        worker = self._start(self.enter_context(Servers(self._cluster)), "a")
        # The first report precedes the backup's child, whose memory is not the recovery's.
        self._cluster.wait_for("the worker's backup", lambda: self._has_opened_backup("a"))
        os.sync()
        idle_mb = _megabytes_with_children(worker, "VmRSS")
        peak_mb = idle_mb
        first_seconds = None
        began = time.monotonic()
        arguments = "recover", f"--from={self._location}", "--lost=b", "--yes"
        with ThreadPoolExecutor(1) as pool:
            command = pool.submit(self._time_command, *arguments)
            while not command.done():
                time.sleep(POLL_SECONDS)
                peak_mb = max(peak_mb, _megabytes_with_children(worker, "VmHWM"))
                if first_seconds is None and self._has_loaded_any():
                    first_seconds = time.monotonic() - began
        seconds = command.result()
        self._check_files(self._place / "a/vnodes")
        return {
            "recovery_seconds": seconds,
            "recovery_first_seconds": first_seconds or seconds,
            "recovery_mb": peak_mb - idle_mb,
        }

    def _start(self, servers: Servers, name: str) -> Server:
        return servers.uvicorn(
            "--factory",
            "bench.ring.tenants:application",
            RING=self._ring.name,
            FOLDER=str(self._place / name),
            BACKUP=self._location,
            RECONNECTS="",
        )

    def _wait_for_first_backup(self) -> None:
        def is_complete() -> bool:
            return len({each.parent for each in self._backup.glob("*/*.json")}) == VNODES

        poll("the first backup", is_complete, POLL_SECONDS)

    def _time_command(self, *arguments: str) -> float:
        return time_command(self._cluster, self._ring.name, *arguments)

    def _summary(self) -> dict[str, Any]:
        return next(each for each in self._client.all_rings() if each["name"] == self._ring.name)

    def _worker(self, name: str) -> dict[str, Any]:
        return next((each for each in self._summary()["workers"] if each["name"] == name), {})

    def _has_opened_backup(self, name: str) -> bool:
        return bool((self._worker(name).get("backup") or {}).get("id"))

    def _has_loaded_any(self) -> bool:
        ring = self._summary()
        owned = sum(each["vnodes"] for each in ring["workers"] if each["alive"])
        return owned > sum(each["vnodes"] for each in ring["orders"])

    def _check_files(self, root: Path) -> None:
        if len(list(root.glob("*/*.sqlite3"))) != self._databases:
            raise ClusterFailed(f"{root} lacks some of the databases")


def recover_lost(library: Library, rows: int) -> Figures:
    if library.kind != "asyncio":
        return {}
    few = max(1, rows // KEYS_PER_DATABASE // GROWTH)
    with Loss(library, few) as loss:
        loss.prepare()
        few_seconds = loss.recover()["recovery_seconds"]
    with Loss(library, GROWTH * few) as loss:
        loss.prepare()
        restore_seconds = loss.restore()
        figures = loss.recover()
    return {
        **figures,
        "restore_seconds": restore_seconds,
        "recovery_per_restore": figures["recovery_seconds"] / restore_seconds,
        "recovery_growth": figures["recovery_seconds"] / few_seconds,
    }
