"""What jobs do, and the guarantees for attempts that schedules and timers share."""

from contextlib import suppress

from attrs import define
from twisted.internet.defer import CancelledError

from uring.client import GiveUp, Run, Snooze

BEHAVIOURS = {
    "succeed": 10,
    "take long": 2,
    "fail": 3,
    "snooze": 2,
    "give up": 1,
    "hang": 1,
    "crash": 0.5,
}
TROUBLED = BEHAVIOURS | {"succeed": 4, "hang": 2.5, "crash": 1.5}
"""For the runs that examine giving up and shutdowns."""
OF_CALLBACKS = TROUBLED | {"give up": 4, "crash": 3}
"""Few callbacks are called while the faults last."""


class JobFailed(Exception):
    pass


def choose_options(random):
    return {
        "retries": random.choice((0, 1, 3)),
        "max_attempts": random.choice((None, None, 2, 4)),
        "time_limit": random.choice((None, 1.0)),
        "backoff": random.choice(((0.1, 0.5), (0, 1), None)),
    }


@define(eq=False)
class Attempt:
    """One call of a job."""

    process: object
    run: Run
    started: float
    outcome: str = "running"
    ended: float | None = None
    was_held: bool = False
    """Whether it still held its run when it ended."""

    @property
    def lease(self):
        return self.run._lease.id


class Attempts:
    """All attempts of one schedule or timer."""

    def __init__(self, workload, name):
        self.all = []
        self.retried_runs = 0
        """How often somebody has asked for failed runs to be retried."""
        self.has_changed_missed = False
        """If so, a crashed run may be counted for an earlier due time than it had."""
        self.has_unfit_data = False
        """If so, attempts may fail without a call of the job."""
        self._workload = workload
        self._world = workload.world
        self._name = name

    def _require(self, holds, what):
        self._workload.require(holds, f"{self._name}: {what}")

    def of_run(self, run_id):
        return [each for each in self.all if each.run.id == run_id]

    def begin(self, process, run):
        attempt = Attempt(process, run, self._world.now)
        process.note(f"starts {self._name} {run.id} #{run.attempt}, token {run.token}")
        self._check_time(process, run)
        self._check_last_attempt(run)
        if attempt.lease not in self._world.revoked:
            for other in self.all:
                self._check_exclusion(other, run)
            earlier = [it for it in self.of_run(run.id) if it.run.token < run.token]
            if earlier:
                self._check_retry(earlier[-1], run)
        self.all.append(attempt)
        return attempt

    def _check_time(self, process, run):
        due = run.due.timestamp()
        # A clock that is corrected after the claim cannot take the start back.
        latest = self._world.wall_time() + max(0.0, process.highest_skew)
        is_retry = run.attempt > 1 or self.of_run(run.id) or self.retried_runs
        self._require(is_retry or due <= latest + 0.002, f"starts {due - latest:.3f} s early")

    def _check_last_attempt(self, run):
        options = self._workload.options
        is_exhausted = options["max_attempts"] and run.attempt >= options["max_attempts"]
        # A time limit can run out before the job is called, unseen by the model.
        may_fail_unseen = options["time_limit"] or self.has_unfit_data
        if run.is_last_attempt and not is_exhausted and not may_fail_unseen:
            failures = sum(each.outcome in ("fail", "uncommitted") for each in self.of_run(run.id))
            is_last = failures >= options["retries"]
            self._require(is_last, f"{run.id} has no retry left after {failures} failures")

    def _check_exclusion(self, other, run):
        if other.lease in self._world.revoked:
            return
        self._require(other.run.token < run.token, f"token {run.token} after {other.run.token}")
        overlap = f"the runs with tokens {other.run.token}, {run.token} overlap"
        self._require(not self.is_held(other), overlap)

    def is_held(self, attempt):
        """A worker cannot know in time that a fault has revoked its lease."""
        is_alive = not attempt.process.has_ended and attempt.lease not in self._world.revoked
        return is_alive and attempt.outcome == "running" and attempt.run.is_held

    def _check_retry(self, before, run):
        if before.outcome == "snooze" and self.was_recorded(before):
            return
        if not self.retried_runs:
            is_final = before.outcome in ("succeed", "give up") or (
                before.outcome == "fail" and before.run.is_last_attempt
            )
            is_repeated = is_final and self.was_recorded(before)
            self._require(
                not is_repeated, f"{run.id} runs again after the outcome {before.outcome}"
            )
            is_counted = run.attempt > before.run.attempt or before.outcome == "snooze"
            is_counted |= self.has_changed_missed
            self._require(is_counted, f"attempt {run.attempt} follows {before.run.attempt}")

    def was_recorded(self, attempt):
        """Only a worker that loses its lease or its run may fail to record an outcome."""
        return attempt.was_held and attempt.lease not in self._world.ended_leases

    def may_be_over(self, run_id, options):
        """Return whether a run has succeeded, or its own options allow giving it up."""
        return self.has_succeeded(run_id) or self.may_be_given_up(run_id, options)

    def has_succeeded(self, run_id):
        return any(each.outcome == "succeed" for each in self.of_run(run_id))

    def may_be_given_up(self, run_id, options):
        attempts = self.of_run(run_id)
        limit = options["time_limit"]
        failures = sum(
            each.outcome == "fail"
            or bool(limit and (each.ended or self._world.now) >= each.started + limit - 0.01)
            for each in attempts
        )
        # A process can die between its claim and the call of the job, unseen by the model.
        has_crashed = options["max_attempts"] is not None and self._world.ended_leases
        is_exhausted = options["max_attempts"] and any(
            each.run.attempt >= options["max_attempts"] for each in attempts
        )
        is_given_up = self.has_unfit_data or any(each.outcome == "give up" for each in attempts)
        return bool(is_given_up or failures > options["retries"] or has_crashed or is_exhausted)


async def perform(attempt, behaviours=BEHAVIOURS):
    """Do what the seed chooses, and note the outcome."""
    process = attempt.process
    world = process.world
    (behaviour,) = process.random.choices(list(behaviours), list(behaviours.values()))
    if not world.faults.active and behaviour != "fail":
        behaviour = "succeed"
    world.operations[f"jobs that {behaviour}"] += 1
    outcome = "interrupted"
    try:
        await _spend_time(process, behaviour)
        outcome = behaviour if behaviour in ("fail", "snooze", "give up") else "succeed"
    finally:
        attempt.outcome = outcome
        attempt.ended = world.now
        attempt.was_held = attempt.run.is_held
        has_expired = attempt.lease in world.ended_leases and attempt.lease not in world.revoked
        world.workload.require(not (attempt.was_held and has_expired), "a run outlives its lease")
        process.note(f"ends {attempt.run.id} #{attempt.run.attempt}: {outcome}")
    errors = {"fail": JobFailed(), "snooze": Snooze(process.random.random()), "give up": GiveUp()}
    if (error := errors.get(outcome)) is not None:
        raise ExceptionGroup("subtasks", [error]) if process.random.random() < 0.3 else error


async def _spend_time(process, behaviour):
    random = process.random
    if behaviour == "crash":
        await process.sleep(random.uniform(0, 0.1))
        await process.die()
    elif behaviour == "hang":
        until = process.world.now + random.uniform(1.0, 5.0)
        while process.world.now < until:
            with suppress(CancelledError):
                await process.sleep(until - process.world.now + 0.001)
    elif behaviour == "take long":
        await process.sleep(random.uniform(0.2, 1.5))
    elif random.random() < 0.6:
        await process.sleep(random.uniform(0, 0.1))
