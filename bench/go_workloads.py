"""The measurements with etcd's own client for Go, at etcd and at uring's port for it.

The compiler and the client are in Debian's packages golang-go and golang-etcd-server-dev.
"""

import os
import shutil
import subprocess
import uuid
from collections.abc import Callable
from functools import partial
from pathlib import Path

from bench.cluster import NODES, Cluster
from bench.workloads import Figures, Settings

CHANGES = 30_000
_SOURCE = Path(__file__).with_name("go_client.go")
_COMMON = Path(__file__).with_name("go_common.go")
_PACKAGES = Path("/usr/share/gocode")


def has_go() -> bool:
    return bool(shutil.which("go")) and (_PACKAGES / "src/go.etcd.io/etcd/clientv3").is_dir()


def compile_go(source: Path, directory: Path) -> Path:
    """Return the path of the compiled ``source``, which is built in ``directory`` once."""
    program = directory / source.stem
    if not program.exists():
        options = {"GO111MODULE": "off", "GOPATH": str(_PACKAGES), "CGO_ENABLED": "0"}
        environment = {"HOME": str(directory), **os.environ, **options}
        subprocess.run(["go", "build", "-o", program, source, _COMMON], env=environment, check=True)
    return program


def go_command(cluster: Cluster, load: str, nodes: int = NODES, **options: object) -> list[str]:
    """Return the command for a load at the leader and at further nodes."""
    leader, program = cluster.leader(), compile_go(_SOURCE, cluster.directory.parent)
    ports = [cluster.etcd_port((leader + each) % NODES) for each in range(nodes)]
    options["endpoints"] = ",".join(f"127.0.0.1:{port}" for port in ports)
    return [str(program), *(f"--{name}={value}" for name, value in options.items()), load]


def _run(cluster: Cluster, load: str, **options: object) -> Figures:
    """Run a load, and add the CPU time of the cluster."""
    command = go_command(cluster, load, **options)
    before = cluster.cpu_seconds()
    process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)
    figures = cluster.results(process)
    return figures | {"cpu_seconds": cluster.cpu_seconds() - before}


def calls(cluster: Cluster, settings: Settings, load: str, **options: object) -> Figures:
    figures = _run(cluster, load, keys=settings.keys, duration=f"{settings.seconds}s", **options)
    cluster.settle()
    figures["cpu_us"] = figures.pop("cpu_seconds") / figures.pop("sent") * 1e6
    return figures


def watch(cluster: Cluster, settings: Settings, by_websocket: bool = False) -> Figures:
    """Measure the events of 1000 watchers on 50 connections, each of which gets every put."""
    addresses = ""
    if by_websocket and cluster.protocol == "websocket":
        addresses = ",".join(f"127.0.0.1:{port}" for port in cluster.ports[:NODES])
    options = {"callers": 1000, "connections": 50, "prefix": "watched/", "websockets": addresses}
    return calls(cluster, settings, "watch", **options)


def resume(cluster: Cluster, settings: Settings) -> Figures:
    """Measure 400 watches that have missed one change each, after many changes of other keys."""
    quiet = f"quiet/{uuid.uuid4()}/"
    before = _run(cluster, "fill", prefix="busy/", keys=CHANGES, size=100)["revision"]
    _run(cluster, "fill", prefix=quiet, keys=400)
    cluster.settle()
    return _run(cluster, "resume", nodes=1, prefix=quiet, callers=400, revision=int(before) + 1)


def pages(cluster: Cluster, settings: Settings) -> Figures:
    """Measure reading a prefix in pages."""
    if not settings.seed:
        _run(cluster, "fill", prefix="pages/", keys=CHANGES, size=1500)
        cluster.settle()
    return _run(cluster, "pages", nodes=1, prefix="pages/", keys=CHANGES)


GO_WORKLOADS: dict[str, Callable[[Cluster, Settings], Figures]] = {
    "go-put-1": partial(calls, load="put", callers=1, connections=1),
    "go-put-64": partial(calls, load="put"),
    "go-get-64": partial(calls, load="get"),
    "go-txn-64": partial(calls, load="txn"),
    "go-watch-1000": watch,
    "go-websocket-watch-1000": partial(watch, by_websocket=True),
    "go-resume-400": resume,
    "go-pages": pages,
}
