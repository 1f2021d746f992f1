"""The checks of the notes of the job workers.

These workers are never killed, so each attempt must start exactly once.
"""

from collections import defaultdict
from typing import NamedTuple

from tests.long.upgrade.job_worker import FAILURES, KINDS, RETRIES, SCHEDULES, failures


class Attempt(NamedTuple):
    job: str
    due: float
    number: int
    run_id: str
    started: float
    data: object


def kind_of(job):
    return job.partition("/")[0]


def runs_of(all_notes):
    """Return job -> due time -> the attempts in the order of their starts."""
    attempts = [Attempt(*fields) for notes in all_notes for fields in notes.of["ran"]]
    runs = defaultdict(lambda: defaultdict(list))
    for attempt in sorted(attempts, key=lambda each: each.started):
        runs[attempt.job][attempt.due].append(attempt)
    return runs


def timers_set(all_notes):
    """Return the due time that was last set for each timer."""
    return {name: due for notes in all_notes for name, due in notes.of["set"]}


def wrong_attempts(all_notes):
    """Yield the runs that started twice or early, lacked a retry, or changed their ID or data."""
    for job, runs in runs_of(all_notes).items():
        for due, attempts in runs.items():
            numbers = [each.number for each in attempts]
            expected = list(range(1, min(failures(job, due), RETRIES) + 2))
            if kind_of(job) not in KINDS and due == max(runs):  # its retry may still be waiting
                expected = expected[: len(numbers)]
            if numbers != expected:
                yield f"{job} had the attempts {numbers} for {due}, instead of {expected}"
            if len({each.run_id for each in attempts}) > 1:
                yield f"{job} has changed the ID of its run for {due}"
            if attempts[0].started < due:
                yield f"{job} started before {due}"
            data = None if job in SCHEDULES else {"name": job}
            if any(each.data != data for each in attempts):
                yield f"{job} ran with other data"


def wrong_due_times(all_notes):
    """Yield the timers and schedules that missed a due time, or ran for one that was not theirs."""
    runs = runs_of(all_notes)
    firsts = {name: min(runs[name], default=0) for name in SCHEDULES} | timers_set(all_notes)
    for job, first in firsts.items():
        if kind_of(job) in KINDS:
            expected = {first} if kind_of(job) in FAILURES else set()
        else:
            expected = set(range(round(first), round(max(runs[job], default=first)) + 1))
        if missed := sorted(expected - runs[job].keys()):
            yield f"{job} did not run for {missed[:5]}"
        if others := sorted(runs[job].keys() - expected):
            yield f"{job} ran for {others[:5]}, when it was not due"


def wrong_remaining_timers(all_notes, stored):
    """Compare with ``stored``, which maps the names of the remaining timers to their ``failed``."""
    for name in timers_set(all_notes):
        remaining = {"failing": "failed", "waiting": "waiting", "recurring": "waiting"}
        expected = remaining.get(kind_of(name), "deleted")
        found = {True: "failed", False: "waiting", None: "deleted"}[stored.get(name)]
        if found != expected:
            yield f"the timer {name} is {found} instead of {expected}"


def shared_work(name, attempts):
    """Return whether the notes ``attempts`` of the worker ``name`` have each kind of shared job."""
    jobs = {job for job, *_ in attempts}
    foreign = {kind_of(job) for job in jobs if "/" in job and job.split("/")[1] != name}
    return {
        "schedule": bool(jobs.intersection(SCHEDULES)),
        "timer of the other version": bool(foreign.intersection(FAILURES)),
        "recurring timer of the other version": "recurring" in foreign,
    }
