"""Findings about schedules whose runs are overdue or have failed."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from uring.diagnosis.findings import Finding, Kind


def check_schedules(schedules: Iterable[Mapping[str, Any]]) -> Iterator[Finding]:
    """Yield the findings in an answer to GET /schedules."""
    for each in schedules:
        subject, name, last = f"schedule {each['name']!r}", shlex.quote(each["name"]), each["last"]
        look = f"uring schedules show {name}"
        if each["overdue"]:
            if each["running"]:
                reason = f"the previous run has not ended in {each['running']['process']}"
                advice = f"{look}  # if the job hangs, end that process"
            elif each["processes"]:
                reason = "its processes do not start it"
                advice = f"{look}  # read their logs, and check their clocks"
            else:
                reason = "no process runs it"
                advice = f"uring schedules remove {name}  # if it is not needed; else start one"
            text = f"a run is {each['overdue']} s late: {reason}"
            yield Finding(Kind.OVERDUE, subject, text, next=[advice])
        if last and last["error"] and not each["paused"]:
            yield Finding(
                Kind.FAILED_RUN,
                subject,
                f"attempt {last['attempt']} of its last run has failed in {last['process']}",
                [" ".join(last["error"].split())],
                [look, f"uring schedules run {name}  # after the cause is removed"],
            )
