"""Tells the doctor that a worker's ``FolderStorage`` has no backup."""

from __future__ import annotations

from uring.client.named_rings.membership.membership import Membership
from uring.client.named_rings.resources import Resources
from uring.utils.runtime.base import Task

REVIEW_SECONDS = 1.0


def report_missing_backup(resources: Resources, membership: Membership) -> Task[None] | None:
    """Return the task that publishes the report, unless the worker's router does that."""
    resources.reports.note_missing_backup()
    if resources.hooks is not None:
        return None
    return resources.runtime.start(_keep_publishing(resources, membership))


async def _keep_publishing(resources: Resources, membership: Membership) -> None:
    while not membership.has_left:
        if (session := membership.session) is not None:
            await resources.reports.publish(session.lease)
        await resources.runtime.sleep(REVIEW_SECONDS)
