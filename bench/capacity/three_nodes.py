"""Disturbs three nodes with a large store: an upgrade, an outage, and too little memory."""

import os
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from bench.capacity.loads import Loads
from bench.capacity.nodes import UringNode
from bench.capacity.one_node import Rows, seconds_of
from bench.cluster import fetch
from contrib import ROOT
from uring.utils.system.durable_files import drop_cache

OUTAGE_SECONDS = 120
MEMORY_BYTES = 10**9
_CGROUPS = Path("/sys/fs/cgroup")


def measure(directory: Path, loads: Loads, backup: Path | None, baseline: Path | None) -> Rows:
    """Yield each figure once it is measured.  The nodes begin with ``baseline``, if given."""
    nodes = [UringNode(baseline or ROOT, directory, number) for number in (1, 2, 3)]
    first, *others = nodes
    try:
        if backup is not None:
            first.restore(backup)
        first.start()
        if backup is None:
            loads.run("fill", [first])
        for node in others:
            first.add(node)
        if baseline is not None:
            yield from _upgrade(nodes, loads)
        yield from _outage(nodes, loads)
        yield from _little_memory(nodes, loads)
        for node in nodes:
            listing = loads.run("verify", [node])
            yield f"comparing all keys of node {node.number}, seconds", listing["seconds"]
    finally:
        for node in nodes:
            node.discard()


def _leader(nodes: list[UringNode]) -> UringNode:
    number = nodes[0].wait_for("an election", lambda: nodes[0].status()["leader"])
    return nodes[number - 1]


def _lead(node: UringNode) -> None:
    node.wait_for("a transfer", lambda: fetch(node.port, "POST", f"/leader/{node.number}") or True)


def _snapshots(nodes: list[UringNode]) -> int:
    return sum(node.log_file.read_text().count("sending snapshot") for node in nodes)


def _upgrade(nodes: list[UringNode], loads: Loads) -> Rows:
    before = _snapshots(nodes)
    longest = 0.0
    for node, leader in zip(nodes, [*nodes[1:], nodes[0]], strict=True):
        _lead(leader)
        with loads.running("steady", [leader]) as writes:
            time.sleep(loads.seconds / 2)
            node.stop()
            node.program = ROOT
            node.start()
            time.sleep(loads.seconds / 2)
        longest = max(longest, writes["longest"])
    yield "snapshots during a rolling upgrade", _snapshots(nodes) - before
    yield "longest write during the upgrade, seconds", longest


def _outage(nodes: list[UringNode], loads: Loads) -> Rows:
    before = _snapshots(nodes)
    leader = _leader(nodes)
    follower = nodes[leader.number % len(nodes)]
    with loads.running("steady", [leader]) as writes:
        follower.stop(kill=True)
        time.sleep(OUTAGE_SECONDS)
        seconds = seconds_of(follower.start)
    yield f"a follower's start after {OUTAGE_SECONDS} s, until its first read, seconds", seconds
    yield "snapshots that it needed", _snapshots(nodes) - before
    yield "longest write meanwhile, seconds", writes["longest"]


def _little_memory(nodes: list[UringNode], loads: Loads) -> Rows:
    with ExitStack() as stack:
        for node in nodes:
            stack.enter_context(_limited_memory(node))
        leader = _leader(nodes)
        term = leader.status()["term"]
        with loads.running("leases", nodes) as leases:
            reads = loads.run("get", nodes)
        elections = leader.status()["term"] - term
    yield "gets a second with 1 GB for each node, 64 callers", reads["rate"]
    yield "longest get, seconds", reads["longest"]
    yield "elections meanwhile", elections
    yield "lost leases of five seconds", leases["lost"]


@contextmanager
def _limited_memory(node: UringNode) -> Iterator[None]:
    """Restart a node in a control group, which also limits its page cache.  Needs root."""
    is_version_1 = (_CGROUPS / "memory").is_dir()
    parent = _CGROUPS / "memory" if is_version_1 else _CGROUPS
    group = parent / f"uring-bench-{os.getpid()}-{node.number}"
    group.mkdir()
    try:
        limit = group / ("memory.limit_in_bytes" if is_version_1 else "memory.max")
        limit.write_text(str(MEMORY_BYTES))
        node.stop()
        # A cached page counts only against the group that has read it first.
        for path in node.data.glob("db/*"):
            with path.open("rb") as file:
                drop_cache(file.fileno())
        node.wrapper = ("sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs"))
        node.start()
        yield
    finally:
        if node.pid:
            (parent / "cgroup.procs").write_text(str(node.pid))
        node.wrapper = ()
        group.rmdir()
