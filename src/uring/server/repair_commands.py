"""Builds the commands that a node prints when it refuses to start on its data."""

from __future__ import annotations

import shlex
from pathlib import Path

from uring.raft_node.peers.address import advertised
from uring.server.options import Settings

STOP_SUPERVISOR = "Before you run any of these commands, stop the supervisor that restarts the node"


def restore_command(settings: Settings, backup: str | Path | None = None) -> str:
    """Return the command that replaces the node's data with ``backup``, or its newest one."""
    backup = backup or settings.backup_dir
    address = shlex.quote(advertised(settings.advertise or settings.endpoint))
    return (
        f"uring restore {_quoted(backup) if backup else 'BACKUP'} --replace --id "
        f"{settings.node_id} --advertise {address} --data-dir {_quoted(settings.data_dir)}"
    )


def recover_command(settings: Settings) -> str:
    """Return the command that makes the node's data a new cluster, with higher fencing tokens."""
    return f"uring recover --id {settings.node_id} --data-dir {_quoted(settings.data_dir)} --yes"


def _quoted(path: str | Path) -> str:
    return shlex.quote(str(Path(path).absolute()))
