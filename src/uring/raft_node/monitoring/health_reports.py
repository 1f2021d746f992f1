"""Nodes exchange health reports once per second, so any node can show the cluster's health."""

from typing import Any

import msgspec
from attrs import Factory, define, field, frozen
from msgspec import Struct

from uring.core.engine.metrics import BackupStatus
from uring.core.watch import Hub
from uring.raft_node.context import Context
from uring.raft_node.maintenance.disk_space import DiskSpace
from uring.raft_node.members.rollback_detection import AppliedByPeers
from uring.raft_node.monitoring.snapshot_progress import SnapshotProgress
from uring.raft_node.monitoring.timeline import Seen, Timeline
from uring.raft_node.peers.messages import Report
from uring.raft_node.requests.availability import Availability
from uring.raft_node.requests.command_batches import CommandBatches
from uring.raft_node.snapshot_transfer import SnapshotTransfers

EVERY_SECONDS = 1.0
BODY_BYTES_MAX = 1 << 16
_MICROSECONDS = 1_000_000


class Health(Struct, frozen=True):
    """The health of one node.  New fields need defaults, because the previous release lacks them.

    Counters and totals start at 0 when the process starts.  "Recent" means the last minute or two.
    Sizes in bytes are -1 if they are unknown.
    """

    role: str
    term: int
    leader: int
    last_index: int
    commit_index: int
    applied_index: int
    version: str = ""
    log_write_ms: float = 0.0
    """The duration of the last synced log write, in milliseconds."""
    reactor_delay_ms: float = 0.0
    """The longest recent delay of the reactor, in milliseconds."""
    waiting: int = 0
    """The number of commands from this node's clients that are waiting for a result."""
    faults: tuple[str, ...] = ()
    uptime: float = 0.0
    fault_codes: tuple[str, ...] = ()
    log_writes: int = 0
    """The number of recent synced log writes."""
    log_write_mean_ms: float = 0.0
    disk_total: int = -1
    disk_reserve: int = 0
    """The free disk space, in bytes, below which the node rejects new data."""
    disk_free: int = -1
    feature_level_supported: int = 1
    """The highest cluster version that the node supports.  Peers exchange it under this name."""
    wall_time: float = 0.0
    """The node's clock as a Unix timestamp.  Clients use it to compute the cluster's time."""
    commands: int = 0
    """The number of applied commands, from the clients of all nodes."""
    commits: int = 0
    """The number of committed command batches that this node has proposed."""
    commit_seconds: float = 0.0
    """The total commit latency of the batches in ``commits``, in seconds."""
    host: str = ""
    data_dir: str = ""
    command: str = ""
    """The shell command that restarts the node."""
    certificates: dict[str, float] = {}
    """The expiry time of each of the node's certificate files, as a Unix timestamp."""
    data_exposed: bool = False
    """Whether other users of the machine can read the node's data directory."""
    backup: BackupStatus | None = None
    quota: int = 0
    """The node's ``--quota-mb`` in bytes, or 0 if it has none."""
    data_bytes: int = -1
    """The size of the keys and values, as it is compared with the quota."""
    headroom_used: float = 1.0
    """With the fault "space", the fraction of the headroom above the quota that is in use."""
    tokens_bypassed: bool = False
    """Whether clients need a token, although the node accepts other nodes without any proof."""
    snapshot_bytes: int = -1
    """The estimated size of a snapshot of this node's store."""
    snapshots: dict[int, SnapshotProgress] = {}
    """The snapshots that this node is sending, by their receiver's ID."""
    store_reads: int = 0
    """The number of keys that the node has read from LevelDB in the last minute."""
    store_read_mean_ms: float = 0.0
    page_cache_bytes: int = -1
    """The memory that is available for caching the store's files."""
    memory_limit: int = 0
    """The limit of the cgroup that restricts the page cache, in bytes, or 0."""


_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(Health)


@frozen
class _Received:
    health: Health
    stamp: int
    at: float
    round_trip: float | None = None


@define(eq=False)
class HealthReports:
    context: Context
    availability: Availability
    command_batches: CommandBatches
    timeline: Timeline
    space: DiskSpace
    hub: Hub
    transfers: SnapshotTransfers
    _received: dict[int, _Received] = field(factory=dict, init=False)
    _sent: float = field(default=float("-inf"), init=False)
    _faults: set[str] = field(factory=set, init=False)
    """The fault codes in the last report that this node sent."""
    _applied: AppliedByPeers = field(
        default=Factory(lambda self: AppliedByPeers(self.context), takes_self=True), init=False
    )

    def greet(self, peer: int) -> None:
        """Send a health report to a newly connected peer.

        The report includes the highest index that the peer is known to have applied.  If the peer
        was restarted from an old copy of its disk, that index lets it detect the rollback before it
        votes.
        """
        if self._applied.highest(peer):
            body = _ENCODER.encode(self.own())
            self.context.mesh.send(peer, [self._report(peer, self.context.clock.seconds(), body)])
        self.send_soon()

    def send_soon(self) -> None:
        self._sent = float("-inf")

    def tick(self, now: float) -> None:
        """Send a report once per second, and immediately when this node's faults change."""
        faults = self.context.faults.keys()
        if now - self._sent < EVERY_SECONDS and faults == self._faults:
            return
        self._sent = now
        self._faults = set(faults)
        members = self.context.members
        reports = self._reports(now)
        body = _ENCODER.encode(reports[self.context.id].health)
        self._received = {peer: last for peer, last in self._received.items() if peer in members}
        self.timeline.sweep(now, {node_id: _seen(reports.get(node_id)) for node_id in members})
        for peer in self.context.mesh.connected():
            self.context.mesh.send(peer, [self._report(peer, now, body)])

    def _reports(self, now: float) -> dict[int, _Received]:
        """Return the latest report from every peer, plus a fresh one for this node."""
        return {**self._received, self.context.id: _Received(self.own(), 0, now)}

    def _report(self, peer: int, now: float, body: bytes) -> Report:
        last = self._received.get(peer)
        return Report(
            to=peer,
            from_=self.context.id,
            stamp=_micro(now),
            echo=0 if last is None else last.stamp,
            held=0 if last is None else _micro(now - last.at),
            body=body,
            is_member=not self.availability.is_member or peer in self.context.members,
            has_watches=self.hub.count(b"") > 0,
            seen_applied=self._applied.highest(peer),
        )

    def on_report(self, report: Report) -> None:
        """Record the report of another node; ignore it if it is invalid."""
        now = self.context.clock.seconds()
        self._applied.check_own(report.seen_applied, report.from_)
        if len(report.body) > BODY_BYTES_MAX:
            return
        try:
            health = _DECODER.decode(report.body)
        except msgspec.MsgspecError, ValueError, RecursionError:
            return
        round_trip = None
        if report.echo:
            round_trip = max(0.0, now - (report.echo + report.held) / _MICROSECONDS)
        self._received[report.from_] = _Received(health, report.stamp, now, round_trip)
        self._applied.record(report.from_, health.applied_index)
        self.space.reported(report.from_, "space" in health.fault_codes, health.headroom_used)
        applied = self.context.directory.state.applied_index
        if not report.is_member and health.applied_index > applied:
            self.availability.on_removed(report.from_)

    def own(self) -> Health:
        node = self.context
        measures = self.context.measures
        now = node.clock.seconds()
        log_writes, log_write_mean, _ = measures.recent_log_writes.summary(now)
        return Health(
            role=self.availability.role(),
            term=node.raft.term,
            leader=node.raft.leader_id,
            last_index=node.directory.log.last_index(),
            commit_index=node.raft.commit,
            applied_index=node.directory.state.applied_index,
            version=node.settings.version,
            log_write_ms=round(node.disk.last_duration * 1000, 3),
            reactor_delay_ms=round(measures.recent_delays.summary(now)[2] * 1000, 1),
            waiting=self.command_batches.waiting,
            faults=tuple(sorted(node.faults.values())),
            commands=measures.commands,
            commits=sum(measures.commit.counts),
            commit_seconds=round(measures.commit.total, 6),
            feature_level_supported=node.settings.cluster_version,
            fault_codes=tuple(sorted(node.faults)),
            log_writes=log_writes,
            log_write_mean_ms=round(log_write_mean * 1000, 3),
            disk_reserve=node.disk_reserve(),
            host=node.settings.host,
            data_dir=node.settings.data_dir,
            command=node.settings.command,
            certificates=measures.certificates,
            backup=measures.backup,
            quota=node.settings.quota,
            data_bytes=self.space.data_bytes,
            snapshots=self.transfers.progress(now),
            headroom_used=self.space.low.get(node.id, 0.0),
            **node.facts(),  # type: ignore[arg-type]
        )

    def least_spare_bytes(self) -> float:
        """Return the free space above the reserve on the fullest disk of any member."""
        disks = [each.health for each in self._reports(self.context.clock.seconds()).values()]
        spare = (each.disk_free - each.disk_reserve for each in disks if each.disk_free >= 0)
        return min(spare, default=float("inf"))

    def cluster(self) -> list[dict[str, Any]]:
        """Return every member with its latest report, ready for JSON.  ``age`` is in seconds."""
        context = self.context
        raft = self.context.raft
        members = self.context.members
        now = context.clock.seconds()
        connected = {*context.mesh.connected(), context.id}
        reports = self._reports(now)
        progress = raft.status().progress
        sender = reports.get(raft.leader_id)
        snapshots = sender.health.snapshots if sender else {}
        shown = []
        for node_id in sorted({*members, context.id}):
            member = members.get(node_id)
            line: dict[str, Any] = {
                "id": node_id,
                "address": member.address if member else context.settings.address,
                "member": member is not None,
                "voter": node_id in raft.conf_state.voters,
                "instance": member.instance.hex() if member else "",
                "connected": node_id in connected,
            }
            if node_id in progress and progress[node_id].match:
                line["match_index"] = progress[node_id].match
            if node_id in snapshots:
                line["snapshot"] = msgspec.to_builtins(snapshots[node_id])
            last = reports.get(node_id)
            if last is not None:
                line.update(msgspec.to_builtins(last.health), age=round(now - last.at, 3))
                del line["snapshots"]  # each is shown with its receiver
                if last.round_trip is not None:
                    line["round_trip_ms"] = round(last.round_trip * 1000, 3)
            shown.append(line)
        return shown


def _seen(last: _Received | None) -> Seen:
    if last is None:
        return Seen(None)
    health = last.health
    return Seen(last.at, health.role, health.term, health.uptime, health.faults)


def _micro(seconds: float) -> int:
    return max(0, int(seconds * _MICROSECONDS))
