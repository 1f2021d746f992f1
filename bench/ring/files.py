"""Moves files between two ``RingRouter`` processes, beside ``tar`` through a socket."""

import os
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from bench.cluster import ClusterFailed, forget_peak_of, megabytes_of
from bench.ring.workers import MOVE_SECONDS_MAX, REQUEST_INTERVAL_SECONDS, Library
from bench.routing.servers import Server, Servers
from bench.workloads import Figures
from uring.client.sync import Client

VNODES = 128
MOVED = range(VNODES // 2, VNODES)
"""A worker gives away its last vnodes."""
FILES_PER_VNODE = 4
ROW_BYTES = 10_000
"""With the default of ``--keys``, the files have 1 GB."""


def _fill(root: Path, size: int) -> None:
    content = os.urandom(size // len(MOVED) // FILES_PER_VNODE)
    for vnode in MOVED:
        (root / str(vnode)).mkdir(parents=True)
        for number in range(FILES_PER_VNODE):
            (root / str(vnode) / str(number)).write_bytes(content)
    os.sync()


def _size_of(root: Path) -> int:
    return sum(path.stat().st_size for path in root.glob("*/*"))


def _time_tar(source: Path, target: Path) -> float:
    target.mkdir()
    with socket.create_server(("127.0.0.1", 0)) as server:
        began = time.monotonic()
        with socket.create_connection(server.getsockname()) as sending:
            packing = subprocess.Popen(["tar", "-c", "-C", source, "."], stdout=sending)
        with packing, server.accept()[0] as receiving:
            subprocess.run(["tar", "-x", "-C", target], stdin=receiving, check=True)
    os.sync()
    seconds = time.monotonic() - began
    shutil.rmtree(target)
    os.sync()
    return seconds


@contextmanager
def _under_load(server: Server, path: str) -> Iterator[list[float]]:
    """Send requests at a fixed rate.  Each time counts from when the request was due."""
    latencies: list[float] = []
    is_over = threading.Event()

    def send() -> None:
        for due in count(time.monotonic(), 5 * REQUEST_INTERVAL_SECONDS):
            if is_over.wait(due - time.monotonic()) and latencies:
                return
            if server.header(path, "x-process") is None:
                raise ClusterFailed("a request for a vnode that stays has failed")
            latencies.append(max(0.0, time.monotonic() - due))

    with ThreadPoolExecutor(1) as pool:
        sending = pool.submit(send)
        try:
            yield latencies
        finally:
            is_over.set()
        sending.result()


def move_files(library: Library, rows: int) -> Figures:
    if library.kind != "asyncio" or not library.can_import("uring.integrations.asgi", "RingRouter"):
        return {}
    cluster = library.cluster
    with (
        tempfile.TemporaryDirectory(dir=cluster.directory) as place,
        Client(*cluster.endpoints) as client,
        Servers(cluster) as servers,
    ):
        volume = Path(place)
        ring = client.ring(volume.name)
        ring.create(VNODES)
        _fill(volume / "a/vnodes", rows * ROW_BYTES)
        size = _size_of(volume / "a/vnodes")
        tar_seconds = _time_tar(volume / "a/vnodes", volume / "copy")
        staying = next(f"/keys/{it}" for it in count() if ring.number(str(it)) not in MOVED)

        def start(name: str) -> Server:
            program = ("--factory", "bench.routing.application:sharded")
            return servers.uvicorn(*program, RING=ring.name, FOLDER=str(volume / name))

        sender = start("a")
        ring.wait(MOVE_SECONDS_MAX)
        idle_mb = megabytes_of(sender.pid, "VmRSS")
        forget_peak_of(sender.pid)
        with _under_load(sender, staying) as latencies:
            receiver = start("b")
            ring.wait(MOVE_SECONDS_MAX)
            # The worker writes this just before it joins, so Python's startup does not count.
            seconds = time.time() - (volume / "b/vnodes/worker.json").stat().st_mtime
        if _size_of(volume / "b/vnodes") != size:
            raise ClusterFailed("the second worker has not received all files")
        return {
            "seconds": seconds,
            "files_growth": seconds / tar_seconds,
            "staying_p99_ms": 1000 * sorted(latencies)[len(latencies) * 99 // 100],
            "sender_mb": megabytes_of(sender.pid, "VmHWM") - idle_mb,
            "receiver_mb": megabytes_of(receiver.pid, "VmHWM") - idle_mb,
        }
