"""The guarantees of ``on_give_up``.  A timer's changes tell when a call is due or withdrawn."""

import json

from attrs import define, field

from tests.long.sim.jobs.attempts import Attempt
from tests.long.sim.jobs.timer_model import PREFIX
from uring.core.recipes.jobs.retry_and_crash_rules import GIVEN_UP, TIMED_OUT

CALLS = f"{PREFIX}give_up/"
SHARE = 0.4
"""The share of runs in which the workers have a callback."""
REASONS = {
    GIVEN_UP: "crashes",
    TIMED_OUT: "the time limit",
    "InvalidValue": "unfit data",
    "GiveUp": "GiveUp",
}
"""Parts of the errors.  Any other error is that of the last retry."""


@define(eq=False)
class OwedCall:
    """The call for one giving up."""

    timer: str
    timer_id: str
    run_id: str
    error: str
    versions: list
    claimed_at: int | None = None
    """The revision of its first claim."""
    withdrawn_at: int | None = None
    attempts: list = field(factory=list)

    @property
    def is_done(self):
        return any(each.outcome in ("succeed", "give up") for each in self.attempts)


class GiveUpCalls:
    def __init__(self, workload):
        self.is_enabled = workload.world.random("give up").random() < SHARE
        self._workload = workload
        self._world = workload.world
        self._model = workload.model
        self._calls = {}
        """By the name under which each is stored."""

    def _require(self, holds, name, what):
        self._workload.require(holds, f"on_give_up of {name}: {what}")

    def changed(self, revision, values):
        if not self.is_enabled:
            return
        stored = _below(f"{CALLS}timer/", values)
        added = [name for name, value in stored.items() if value and name not in self._calls]
        for timer in _below(f"{PREFIX}timer/", values):
            old = self._model.state_at(timer, revision - 1)
            new = self._model.current(timer)
            self._note_withdrawals(timer, old, new)
            if (run_id := new.given_up_since(old)) is not None:
                self._add(timer, run_id, added)
        self._require(not added, added, "a call is stored, but no run is given up")
        for name, value in _below(f"{CALLS}run/", values).items():
            if value and name in self._calls:
                self._calls[name].claimed_at = self._calls[name].claimed_at or revision
        for name, value in stored.items():
            if value is None:
                call = self._calls[name]
                is_withdrawn = call.withdrawn_at is not None and not call.attempts
                is_needless = is_withdrawn or self._has_committed(call)
                self._require(call.is_done or is_needless, name, "the call is dropped")
                self._workload.count("calls made" if call.is_done else "calls withdrawn")
            else:
                self._require(not json.loads(value).get("failed"), name, "the call stays forever")

    def _has_committed(self, call):
        """Return whether the call is about an atomic run that took effect after all."""
        attempts = self._model.attempts[call.timer]
        return self._workload.has_database and attempts.has_succeeded(call.run_id)

    def _add(self, timer, run_id, added):
        name = next((each for each in added if each.startswith(f"{timer}/")), None)
        self._require(name, timer, f"{run_id} is given up without a call")
        if name is None:
            return
        added.remove(name)
        record = self._model.current(timer).record
        # A recurring timer's data can be updated during the run.
        states = self._model.states_since(timer, 0)
        versions = [it.version for it in states if it.record and it.record["id"] == record["id"]]
        self._calls[name] = OwedCall(timer, record["id"], run_id, record["error"], versions)
        reasons = (reason for part, reason in REASONS.items() if part in record["error"])
        self._workload.count(f"runs given up for {next(reasons, 'the last retry')}")

    def _note_withdrawals(self, timer, old, new):
        if old.record is None:
            return
        is_gone = new.record is None or new.record["id"] != old.record["id"]
        if not is_gone:
            is_revived = old.is_failed and not new.is_failed
            if not is_revived and new.record["due"] >= old.record["due"]:
                return
            is_wanted = self._model.attempts[timer].retried_runs
            self._require(is_wanted, timer, "a given-up run is due again without a retry")
        for call in self._calls.values():
            if (call.timer, call.timer_id) == (timer, old.record["id"]):
                call.withdrawn_at = call.withdrawn_at or new.revision

    def begin(self, process, run, error):
        """Check the start of the callback, and return its attempt."""
        name = run.key.removeprefix(f"{CALLS}run/")
        process.note(f"calls on_give_up for {name}, token {run.token}")
        call = self._calls[name]
        is_right = (run.timer, run.id, error) == (call.timer, call.run_id, call.error)
        self._require(is_right and run.data in call.versions, name, f"{run} is not {call}")
        is_late = call.withdrawn_at is not None and call.withdrawn_at < call.claimed_at
        self._require(not is_late, name, "it is called although it was withdrawn")
        self._require(not self._has_committed(call), name, "it is called for a committed run")
        attempt = Attempt(process, run, self._world.now)
        call.attempts.append(attempt)
        return attempt

    def left(self):
        keys = (key for key in self._world.values if key.startswith(CALLS))
        return [key for key in keys if not key.startswith(f"{CALLS}worker/")]


def _below(prefix, values):
    return {key.removeprefix(prefix): it for key, it in values.items() if key.startswith(prefix)}
