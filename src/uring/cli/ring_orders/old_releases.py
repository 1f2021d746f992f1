"""Warns of the nodes and workers with which a load could serve an older copy of the backup."""

from __future__ import annotations

import re

from uring.cli.progress import warn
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
