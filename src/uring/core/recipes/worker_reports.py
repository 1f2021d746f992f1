"""The small report that a worker publishes for operators, under its lease.

A report is only shown.  One that cannot be written harms nothing, and a missing one means that the
worker's figures are unknown.
"""

from __future__ import annotations

from typing import Annotated, TypeAlias

from msgspec import Meta

from uring.core.recipes.problems import TEXT_LENGTH
from uring.core.recipes.stored_json import Stored

REPORT_SECONDS = 10.0
"""The minimum interval between a worker's reports."""
OVERDUE_INTERVALS = 6
OVERDUE_SECONDS_MIN = 60.0

_Seconds: TypeAlias = Annotated[float, Meta(ge=0, le=1e12)]


class BackupReport(Stored, frozen=True):
    """The state of the backup of a ring worker's vnodes."""

    interval: _Seconds
    reported_at: _Seconds
    """A Unix time, by the worker's clock."""
    age: _Seconds
    """The age of the oldest vnode's backup at that time.

    A vnode without a known backup counts from when the worker began to serve it.
    """
    is_known: bool
    """Whether each vnode is known to have a complete backup."""
    id: Annotated[str, Meta(max_length=64)] = ""
    """The ID of the backup, unless the worker cannot use its folder."""
    cause: Annotated[str, Meta(max_length=TEXT_LENGTH)] = ""
    """The cause of the backup's delay, if there is one."""

    def age_at(self, now: float) -> float:
        """Return the age at a Unix time.  It keeps rising if the worker's reports stop."""
        return self.age + max(0.0, now - self.reported_at)

    def is_failing(self, now: float) -> bool:
        if self.cause and not (self.is_known or self.id):
            return True  # otherwise, each restart would begin another period of grace
        return self.age_at(now) > max(OVERDUE_INTERVALS * self.interval, OVERDUE_SECONDS_MIN)


class WorkerReport(Stored, frozen=True):
    backup: BackupReport | None = None
