"""A real node with a clock, disks and a mesh that do only what they are told."""

import random
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from attrs import define, field
from twisted.internet.task import Clock

from tests.support.disk import JOURNAL_BYTES, ManualDisk
from uring.raft_node.context import Context
from uring.raft_node.members.bootstrap import found_cluster
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.node import Node
from uring.raft_node.peers.codec import PeerMessage
from uring.raft_node.raft.rawnode import RawNode
from uring.raft_node.raft.settings import RaftSettings
from uring.raft_node.settings import NodeSettings
from uring.raft_node.store.directory import DataDirectory, open_directory

TICK = 0.05
ELECTION = 1.0


@define
class RecordingMesh:
    """Keeps what is sent; everybody is connected, but who is ``away``."""

    away: set[int] = field(factory=set)
    renewed: list[int] = field(factory=list)
    sent: list[tuple[int, PeerMessage]] = field(factory=list)
    members: dict[int, str] = field(factory=dict)

    def send(self, to: int, messages: Sequence[PeerMessage]) -> bool:
        self.sent.extend((to, message) for message in messages)
        return True

    def set_members(self, members: Mapping[int, str]) -> None:
        self.members = dict(members)

    def renew(self, peer: int) -> None:
        self.renewed.append(peer)

    def renew_all(self, but: int = 0) -> None:
        self.renewed.extend(sorted(self.connected() - {but}))

    def connected(self) -> set[int]:
        return set(range(1, 10)) - self.away

    def problems(self) -> list[dict[str, Any]]:
        return []


@define
class NodeHarness:
    """A node in a harness, and everything it was handed."""

    node: Node
    clock: Clock
    disk: ManualDisk
    writer: ManualDisk
    background: ManualDisk
    reader: ManualDisk
    mesh: RecordingMesh
    directory: DataDirectory
    stopped: list[str]

    def settle(self) -> None:
        """Let turns pass and disks work until neither has anything left to do."""
        disks = (self.disk, self.writer, self.background, self.reader)
        for _ in range(100):
            self.clock.advance(0)
            if not any(disk.pending for disk in disks):
                self.clock.advance(0)
                if not any(disk.pending for disk in disks):
                    return
            for disk in disks:
                disk.run_all()
        raise AssertionError("the node does not come to rest")

    def pass_time(self, seconds: float) -> None:
        """Let ``seconds`` pass, tick by tick, without the disks working."""
        for _ in range(round(seconds / TICK)):
            self.clock.advance(TICK)

    def submit(self, command: Any) -> list[Any]:
        """Submit ``command``; the list gets its answer."""
        answers: list[Any] = []
        self.node.engine.submit([command], answers.extend)
        return answers

    def query(self, query: Any, stale: bool = False) -> list[Any]:
        """Ask ``query``; the list gets its answer."""
        answers: list[Any] = []
        self.node.engine.query([query], answers.extend, stale)
        return answers

    def close(self) -> None:
        self.node.stop()
        self.directory.close()


def make_core(directory: DataDirectory) -> RawNode:
    """Return a Raft core that starts from ``directory``."""
    settings = RaftSettings(
        node_id=directory.identity.node_id,
        election_ticks=20,
        heartbeat_ticks=2,
        step_down_on_removal=True,
        applied=directory.state.applied_index,
    )
    return RawNode(settings, directory.log, random.Random(1))


def make_harness(
    path: str,
    bootstrap: bool = True,
    node_id: int = 1,
    free_bytes: Callable[[], int] | None = None,
    cluster_version: int = VERSION,
    **settings: Any,
) -> NodeHarness:
    """Return a node that has started in ``path``, the founder of a cluster or a stranger."""
    directory = open_directory(path, node_id, journal_bytes=JOURNAL_BYTES)
    if bootstrap and not directory.identity.cluster_id:
        found_cluster(directory, f"127.0.0.1:808{node_id}", b"c" * 16)
    clock, mesh = Clock(), RecordingMesh()
    stopped: list[str] = []
    disk, writer, background, reader = ManualDisk(), ManualDisk(), ManualDisk(), ManualDisk()
    context = Context(
        settings=NodeSettings(
            node_id=node_id,
            address=f"127.0.0.1:808{node_id}",
            version="0",
            cluster_version=cluster_version,
            tick=TICK,
            election=ELECTION,
            **settings,
        ),
        clock=clock,
        raft=make_core(directory),
        directory=directory,
        disk=disk,
        writer=writer,
        background=background,
        reader=reader,
        mesh=mesh,
        fail_stop=stopped.append,
        facts=dict if free_bytes is None else lambda: {"disk_free": free_bytes()},
        chance=lambda: 0.5,
    )
    node = Node(context)
    node.start()
    return NodeHarness(node, clock, disk, writer, background, reader, mesh, directory, stopped)
