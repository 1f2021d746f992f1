"""Adds the current job to the records of the module ``logging``."""

from __future__ import annotations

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
    """A filter for your log handlers, which adds the running job to each record.

    The attributes are ``uring_job``, ``uring_timer``, ``uring_run_id`` and ``uring_attempt``.
    Outside a job, they are None.
    """

    def filter(self, record: logging.LogRecord) -> bool:
        for name, value in log_fields(*current_job.get()).items():
            vars(record).setdefault(name, value)
        return True
