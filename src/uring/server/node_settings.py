"""The settings of the node and of its Raft core, derived from the command line."""

from __future__ import annotations

import socket
from pathlib import Path

import uring
from uring.node.members.cluster_version import VERSION
from uring.node.settings import NodeSettings
from uring.raft.settings import RaftSettings
from uring.server.options import Settings
from uring.server.start_command import shown
from uring.store.directory import DataDirectory

APPLY_BYTES = 256 * 1024
"""Entries that are read from the log at once, to be applied."""
APPEND_BYTES = 512 * 1024
INFLIGHT_BYTES = 2 << 20
"""Entries in one message to a follower, and in all unanswered ones.  They block the reactors of
both nodes: 16 MB took a leader 130 ms, and a follower 450 ms."""
TICK_SECONDS_MAX = 0.05
"""With ticks shorter than the heartbeat, election time-outs differ more: there are fewer split
votes."""


def tick_seconds(settings: Settings) -> float:
    """Return the length of a tick; the heartbeat interval is a multiple of it."""
    heartbeat = settings.heartbeat_ms / 1000
    return heartbeat / max(1, round(heartbeat / TICK_SECONDS_MAX))


def raft_settings(settings: Settings, directory: DataDirectory) -> RaftSettings:
    """Return the settings of the Raft core, whose times are ticks."""
    tick = tick_seconds(settings)
    return RaftSettings(
        node_id=settings.node_id,
        election_ticks=max(3, round(settings.election_ms / 1000 / tick)),
        heartbeat_ticks=max(1, round(settings.heartbeat_ms / 1000 / tick)),
        step_down_on_removal=True,
        max_append_bytes=APPEND_BYTES,
        max_inflight_bytes=INFLIGHT_BYTES,
        max_committed_bytes_per_ready=APPLY_BYTES,
        # Everything that is uncommitted may have to be written at once.
        max_uncommitted_bytes=directory.log.journal.file.size // 4,
        applied=directory.state.applied_index,
    )


def node_settings(settings: Settings, address: str, data_dir: Path) -> NodeSettings:
    """Return the settings of the node that other nodes reach at ``address``."""
    return NodeSettings(
        node_id=settings.node_id,
        address=address,
        version=uring.__version__,
        cluster_version=VERSION,
        cluster_name=settings.cluster_name,
        tick=tick_seconds(settings),
        election=settings.election_ms / 1000,
        request_timeout=settings.request_timeout_ms / 1000,
        log_entries_max=settings.snapshot_entries,
        log_bytes_max=settings.snapshot_bytes or 1 << 50,
        trailing_entries=settings.trailing_entries,
        waiting_commands=settings.limits.node.waiting_commands,
        waiting_bytes=settings.limits.node.waiting_bytes,
        disk_reserve=settings.disk_reserve_mb << 20,
        quota=settings.quota_mb << 20,
        history_entries=settings.history_entries,
        history_bytes=settings.history_bytes,
        history_seconds=settings.history_age_s,
        client_compacts=settings.client_compacts,
        host=socket.gethostname(),
        data_dir=shown(str(data_dir.absolute())),
        command=settings.command,
    )
