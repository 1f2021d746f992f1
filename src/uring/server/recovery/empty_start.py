"""Keeps a node from starting empty while its data is probably somewhere else."""

import os
import shlex
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from uring.core.keyspace.successor_revision import clock_revision
from uring.raft_node.backup import hung_disk
from uring.raft_node.backup.contents import list_backups
from uring.raft_node.store.directory import JOURNAL, has_format_1
from uring.raft_node.store.failures import DirectoryError
from uring.server.options import Settings
from uring.server.recovery.data_replacement import require_no_restore
from uring.server.recovery.repair_commands import restore_command
from uring.utils.system.file_checks import exists

_REFUSAL = "node {} has no data, and will not create an empty cluster, because"


def check_empty_start(settings: Settings) -> None:
    """Raise DirectoryError if the node has no data directory yet, and must not create one.

    Can also raise OSError.
    """
    path = Path(settings.data_dir)
    if exists(path / JOURNAL):
        return
    require_no_restore(path)
    if has_format_1(path):
        return
    if exists(path / "node" / JOURNAL):
        raise DirectoryError(
            f'{path}: the node would start empty, because the data is in a subdirectory, as "uring '
            f'up" keeps it; start with --data-dir {shlex.quote(str(path / "node"))}'
        )
    # A node with peers may only be rejoining their cluster, so it has to ask them first.
    founds_alone = (settings.bootstrap or settings.initial_cluster) and not settings.peers
    if founds_alone and (objection := _wait_for_objection(settings)):
        raise DirectoryError(objection)


def look_for_objection(settings: Settings) -> Callable[[], str]:
    """Return a function that says why a node without data must not help to create a cluster.

    It returns "" if the node may.  While --backup-dir hangs, the node objects, but it can still
    join a cluster that exists.
    """
    answer = hung_disk.begin(partial(_find_objection, settings))
    return lambda: answer.result() if answer.done() else _hang_objection(settings)


def is_clock_set() -> bool:
    return clock_revision(time.time()) > 0


def _wait_for_objection(settings: Settings) -> str:
    try:
        return hung_disk.search_patiently(
            Path(settings.backup_dir or ""),
            partial(_find_objection, settings),
            partial(print, "uring:", file=sys.stderr),  # twist has not yet begun to log
        )
    except TimeoutError:
        return _hang_objection(settings)


def _hang_objection(settings: Settings) -> str:
    return (
        f"{_REFUSAL.format(settings.node_id)} it cannot look for backups in {settings.backup_dir} "
        f"({hung_disk.NOT_RESPONDING}).  Repair that disk or share.  To start empty, start once "
        "with URING_INITIAL_CHECK_BACKUPS=false"
    )


def _find_objection(settings: Settings) -> str:
    refusal = _REFUSAL.format(settings.node_id)
    if settings.initial_from_clock and not is_clock_set():
        return f"{refusal} its clock is years behind, which would give low fencing tokens; set it"
    if not settings.initial_check_backups or settings.backup_dir is None:
        return ""
    folder = shlex.quote(os.path.abspath(settings.backup_dir))
    try:
        if not list_backups(hung_disk.responsive(Path(settings.backup_dir))):
            return ""
        evidence = f"{folder} has backups"
        start_empty = "move the backups away"
    except OSError as problem:
        evidence = f"it cannot look for backups in {folder} ({problem.strerror})"
        start_empty = f"create a readable folder (mkdir -p {folder})"
    return (
        f"{refusal} {evidence}.  If a disk is not mounted, mount it and restart the node.  If the "
        f'data is lost, stop the node and run "{restore_command(settings)}".  To start empty, '
        f"{start_empty} and restart, or start once with URING_INITIAL_CHECK_BACKUPS=false"
    )
