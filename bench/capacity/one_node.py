"""Fills one node, and measures each routine operation on its store."""

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from bench.capacity.loads import Loads
from bench.capacity.nodes import Node, UringNode
from bench.cluster import cpu_seconds_of, megabytes_of

Rows = Iterator[tuple[str, float]]
SAMPLE_SECONDS = 0.1
SETTLE_SECONDS = 60


def seconds_of(work: Callable[[], object]) -> float:
    began = time.monotonic()
    work()
    return time.monotonic() - began


def settle(node: Node) -> None:
    """Wait until the node has done the work that it has left for later."""
    for _ in range(SETTLE_SECONDS):
        before = cpu_seconds_of(node.pid)
        time.sleep(1)
        if cpu_seconds_of(node.pid) - before < 0.1:
            return


@contextmanager
def memory_samples(nodes: list[Node]) -> Iterator[list[float]]:
    """Collect each running node's megabytes, without mapped files.  Linux keeps no peak of that."""
    samples: list[float] = []
    has_ended = threading.Event()

    def sample() -> None:
        while not has_ended.wait(SAMPLE_SECONDS):
            for node in nodes:
                with suppress(OSError, IndexError):  # it is not running
                    samples.append(megabytes_of(node.pid, "RssAnon"))

    threading.Thread(target=sample, daemon=True).start()
    try:
        yield samples
    finally:
        has_ended.set()


def measure(new_node: Callable[[int], Node], loads: Loads, backup: Path) -> Rows:
    """Yield each figure once it is measured.  The backup is left behind."""
    node, member, restored = nodes = [new_node(number) for number in (1, 2, 3)]
    try:
        with memory_samples(nodes) as samples:
            node.start()
            yield from _use(node, loads)
            yield from _copy(node, member, loads, backup)
            node.discard()
            yield "restore, seconds", seconds_of(lambda: restored.restore(backup))
            restored.start()
            yield from _list(restored, loads)
        yield "peak memory of a node, without mapped files, MB", max(samples)
    finally:
        for each in nodes:
            each.discard()


def _use(node: Node, loads: Loads) -> Rows:
    filling = loads.run("fill", [node])
    settle(node)
    yield "filling, seconds", filling["seconds"]
    yield "filling, CPU seconds of the node", cpu_seconds_of(node.pid)
    yield "longest write while filling, seconds", filling["longest"]
    yield "disk space, GB", node.disk_bytes() / 1e9
    yield "gets a second, 64 callers", loads.run("get", [node])["rate"]
    settle(node)
    yield "puts a second, 64 callers", loads.run("put", [node])["rate"]
    node.stop(kill=True)
    yield "restart after a kill under load, seconds", seconds_of(node.start)
    settle(node)


def _copy(node: Node, member: Node, loads: Loads, backup: Path) -> Rows:
    with loads.running("steady", [node]) as writes:
        seconds = seconds_of(lambda: node.add(member))
    yield "a new member, beside 500 writes a second, seconds", seconds
    yield "longest write meanwhile, seconds", writes["longest"]
    node.remove(member)
    member.discard()
    settle(node)
    with loads.running("steady", [node]) as writes:
        seconds = seconds_of(lambda: node.back_up(backup))
    yield "backup, beside 500 writes a second, seconds", seconds
    yield "longest write during the backup, seconds", writes["longest"]


def _list(node: Node, loads: Loads) -> Rows:
    yield "first page of a listing, with its count, seconds", loads.run("page", [node])["seconds"]
    # etcd counts the remaining keys again for each page, so its listing can take an hour.
    if isinstance(node, UringNode):
        listing = loads.run("verify", [node])
        yield "listing and comparing all restored keys, seconds", listing["seconds"]
