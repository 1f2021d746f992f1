"""Says what the nodes and workers of earlier releases would do differently with an order."""

from __future__ import annotations

import re

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.progress import warn
from uring.cli.ring_orders.preview import Preview
from uring.client.named_rings.backups.shared.options import matches, parents_of
from uring.client.named_rings.backups.shared.rollback_selection import Tree
from uring.client.named_rings.folders.files import database_of
from uring.client.sync import Client
from uring.core.recipes.rings import RingState
from uring.core.recipes.routers import ring_reports_prefix
from uring.core.recipes.worker_reports import decode_reports
from uring.errors import UringError

FIRST_RELEASE = 0, 16
"""Earlier nodes erase an order's time whenever they change the ring."""


def warn_of_old_releases(client: Client, name: str, state: RingState | None) -> None:
    try:
        old = [f"the worker {each}" for each in _old_loaders(client, name, state)]
        if _has_old_nodes(client):
            old.append("a node")
    except UringError as error:  # that must not stop a recovery
        warn(f"cannot tell whether the workers would notice an older copy of this backup: {error}")
        return
    if old:
        warn(
            f"without uring 0.16.0 on {' and '.join(old)}, an older copy of this backup could be "
            "loaded unnoticed.  Make sure that each worker's backup= is this very folder or bucket"
        )


def check_old_owner(worker: str, preview: Preview) -> None:
    """Refuse a rollback for which a worker before 0.17.0 would select other files than listed."""
    patterns = preview.selection.patterns
    differences = {
        *(_select_as_before(preview.wanted, patterns) ^ preview.incoming.files),
        *(_select_as_before(preview.current, patterns) ^ preview.outgoing),
    }
    if differences:
        raise Stop(
            exit_codes.CONFLICT,
            f"nothing was changed, because the worker {worker} would take {min(differences)} for "
            "part of an SQLite database.  Upgrade it to uring 0.17.0, and repeat the command",
        )
    warn(
        f"unless the worker {worker} has uring 0.17.0, it also sets aside the matching files that "
        "backup_exclude covers, and new files or folders whose names add -wal, -shm or -journal to "
        "a match.  They are not listed here.  It fails at a link, and can get stuck at a "
        "read-only folder"
    )


def _select_as_before(tree: Tree, patterns: tuple[str, ...]) -> set[str]:
    """Such a worker takes even a folder for a sidecar, and moves folders with all they contain."""
    paths = tree.paths

    def is_selected(path: str) -> bool:
        database = database_of(path)
        if not patterns or (database and matches(database, patterns)):
            return True
        return database not in paths and matches(path, patterns)

    return {it for it in tree.files if any(map(is_selected, (it, *parents_of(it))))}


def _old_loaders(client: Client, name: str, state: RingState | None) -> list[str]:
    if state is None:
        return []
    prefix = ring_reports_prefix(name)
    reports = decode_reports(prefix, client.keys(prefix)).items()
    leases = {lease for lease, it in reports if it.backup and not it.backup.checks_loads}
    return [worker for worker, it in state.processes.items() if it.lease in leases]


def _has_old_nodes(client: Client) -> bool:
    """Nodes on etcd are no members, so only the one that answers is known."""
    versions = (each.get("version", "") for each in (client.status(), *client.cluster()))
    releases = filter(None, (re.match(r"(\d+)\.(\d+)", each) for each in versions))
    return any((int(each[1]), int(each[2])) < FIRST_RELEASE for each in releases)
