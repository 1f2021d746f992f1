"""Adds details of the current job to ``logging`` records."""

import logging
from contextvars import ContextVar
from typing import Any

JobFields = tuple[str | None, str | None, str | None, int | None]
current_job: ContextVar[JobFields] = ContextVar("uring_job", default=(None, None, None, None))


def log_fields(
    name: str | None, timer: str | None, run_id: str | None, attempt: int | None
) -> dict[str, Any]:
    return {
        "uring_job": name,
        "uring_timer": timer,
        "uring_run_id": run_id,
        "uring_attempt": attempt,
    }


class JobLogFilter(logging.Filter):
    """A logging filter that adds details of the current job to each record.

    Install it with ``handler.addFilter(JobLogFilter())``.  Records then have the attributes
    ``uring_job``, ``uring_timer``, ``uring_run_id`` and ``uring_attempt``, which are None outside a
    job.  uring's own log records about attempts have these attributes even without the filter.
    """

    def filter(self, record: logging.LogRecord) -> bool:
        """Add the job attributes to ``record``, and return True so that it is always logged."""
        for name, value in log_fields(*current_job.get()).items():
            vars(record).setdefault(name, value)
        return True
