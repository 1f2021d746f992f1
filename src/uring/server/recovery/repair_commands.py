"""Builds the commands that a node prints when it refuses to start on its data."""

import shlex
import time
from pathlib import Path

from uring.raft_node.peers.address import advertised
from uring.server.options import Settings
from uring.server.recovery.data_replacement import REPLACED, node_files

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


def add_again(settings: Settings) -> str:
    """Return the steps that set a member's data aside, and add the member again."""
    aside = REPLACED + time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    files = " ".join(node_files(Path(settings.data_dir)))
    return (
        f'run "cd {_quoted(settings.data_dir)} && mkdir {aside} && mv {files} {aside}", start the '
        f'node with --peer and without --bootstrap, and run "uring members remove '
        f'{settings.node_id} && uring members add {settings.node_id}"'
    )


def _quoted(path: str | Path) -> str:
    return shlex.quote(str(Path(path).absolute()))
