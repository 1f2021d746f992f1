"""The guarantees of timers.  Each change of a stored timer needs a call or a job that explains it.

Every ``set`` has a number of its own as its data, its *version*.
"""

import json
import math
from itertools import count
from typing import NamedTuple
from urllib.parse import quote

from attrs import define

from tests.long.sim.jobs.attempts import Attempts

PREFIX = "timers/set/"


@define(eq=False)
class Call:
    """A call of ``set``, or of ``cancel`` if ``replace`` is None."""

    name: str
    version: int
    replace: object
    every: float | None = None
    missed: str = "last"
    concurrency_key: str | None = None
    since: int = 0
    """The revision before which it cannot take effect."""
    made_at: float = 0.0
    is_open: bool = False
    """Whether it can still take effect."""
    was_applied: bool = False
    confirmed_at: float | None = None

    @property
    def is_cancel(self):
        return self.replace is None


class State(NamedTuple):
    """A timer from some revision on."""

    revision: int
    record: dict | None
    is_running: bool

    @property
    def version(self):
        return self.record and self.record["data"]

    @property
    def is_failed(self):
        return bool(self.record and self.record.get("failed"))

    @property
    def is_waiting(self):
        return self.record is not None and not self.is_running and not self.is_failed

    @property
    def run_id(self):
        return f"{self.record['id']}-{self.record['due']}"

    def given_up_since(self, old):
        """Return the ID of the run that the change from ``old`` gives up, or None."""
        if not (old.is_running and self.record and self.record["id"] == old.record["id"]):
            return None
        if self.is_failed:
            return self.run_id
        due = self.record.get("failed_due")
        is_new = due is not None and due >= old.record["due"]
        return f"{self.record['id']}-{due}" if is_new else None


def _entry_keys(name, record):
    start = record["start"]
    if "concurrency_key" not in record:
        return [f"{PREFIX}due/{start:015}/{name}"]
    rest = f"{quote(record['concurrency_key'], safe='')}/{start:015}/{name}"
    return [f"{PREFIX}keyed/due/{rest}", f"{PREFIX}keyed-by-time/{start // 10_000:011}0000/{rest}"]


class TimerModel:
    def __init__(self, workload, names, options, is_ordered=False):
        """``is_ordered`` means that calls take effect later, but in order, as in an outbox."""
        self.attempts = {name: Attempts(workload, name) for name in names}
        self.calls = {name: [] for name in names}
        self._states = {name: [State(0, None, False)] for name in names}
        self._workload = workload
        self._world = workload.world
        self._options = options
        self._is_ordered = is_ordered
        self._versions = count(1)

    def _require(self, holds, name, what):
        self._workload.require(holds, f"{name}: {what}")

    def current(self, name):
        return self._states[name][-1]

    def state_at(self, name, revision):
        return next(it for it in reversed(self._states[name]) if it.revision <= revision)

    def states_since(self, name, revision):
        later = [each for each in self._states[name] if each.revision > revision]
        return [self.state_at(name, revision), *later]

    # -- calls -----------------------------------------------------------------------------------

    def new_call(self, name, replace, every=None, missed="last"):
        return Call(name, next(self._versions), replace, every, missed)

    def open(self, call):
        """Note that a call is being sent, or that its transaction has committed."""
        call.since = self._world.revision
        call.made_at = self._world.now
        call.is_open = True
        self.calls[call.name].append(call)

    def confirm(self, call):
        """Check a call that has returned, and so has taken effect or had nothing to do."""
        call.is_open = False
        call.confirmed_at = self._world.now
        states = self.states_since(call.name, call.since)
        if call.is_cancel:
            is_done = any(each.record is None for each in states)
        elif call.replace == "unless_waiting":
            is_done = call.was_applied or any(each.is_waiting for each in states)
        else:
            is_done = call.was_applied or (not call.replace and any(it.record for it in states))
        self._require(is_done, call.name, f"{call} has returned without its effect")

    def check_read(self, name, since, version):
        known = [each.version for each in self.states_since(name, since)]
        self._require(version in known, name, f"a read has found {version}, not one of {known}")

    # -- changes of the stored timers ------------------------------------------------------------

    def changed(self, revision, values):
        for name in self._states:
            if f"{PREFIX}timer/{name}" in values or f"{PREFIX}run/{name}" in values:
                old = self.current(name)
                new = self._read(name, revision)
                self._states[name].append(new)
                self._check_change(name, old, new)
            if any(key.endswith(f"/{name}") for key in values):
                self._check_index(name)

    def _read(self, name, revision):
        record, claim = (
            json.loads(self._world.values.get(f"{PREFIX}{kind}/{name}", "null"))
            for kind in ("timer", "run")
        )
        return State(revision, record, bool(record and claim and claim["id"] == record["id"]))

    def _check_index(self, name):
        """A timer that no worker would ever look at is lost."""
        values = self._world.values
        state = self.current(name)
        if state.record and not state.is_failed and f"{PREFIX}run/{name}" not in values:
            is_indexed = all(key in values for key in _entry_keys(name, state.record))
            self._require(is_indexed, name, "the timer has neither a claim nor an index entry")

    def _check_change(self, name, old, new):
        if new.record is None:
            if old.record is not None:
                self._check_deletion(name, old)
        elif new.version != old.version:
            self._check_set(name, old, new)
        elif new.is_failed and not old.is_failed:
            is_allowed = self.attempts[name].may_be_given_up(old.run_id, self._options)
            self._require(is_allowed, name, f"{old.run_id} is given up against its options")
        elif new.record["due"] > old.record["due"] and new.record["id"] == old.record["id"]:
            self._check_next_run(name, old, new)

    def _call_of(self, name, version):
        return next((each for each in self.calls[name] if each.version == version), None)

    def _later_calls(self, name, version):
        calls = self.calls[name]
        return calls[calls.index(self._call_of(name, version)) + 1 :]

    def _check_deletion(self, name, old):
        is_one_off = self._call_of(name, old.version).every is None
        if is_one_off and old.is_running and self.attempts[name].has_succeeded(old.run_id):
            return
        if self._is_ordered:
            later = self._later_calls(name, old.version)
            is_wanted = any(it.is_cancel or (it.replace is True and old.is_running) for it in later)
        else:
            is_wanted = any(each.is_cancel and each.is_open for each in self.calls[name])
        self._require(is_wanted, name, f"version {old.version} is deleted, but has not succeeded")

    def _check_set(self, name, old, new):
        call = self._call_of(name, new.version)
        if call is None or not call.is_open or call.was_applied:
            self._require(False, name, f"version {new.version} is stored late or again: {call}")
            return
        call.was_applied = True
        has_its_key = new.record.get("concurrency_key") == call.concurrency_key
        self._require(has_its_key, name, f"{call} is stored with another key")
        earlier = self.calls[name][: self.calls[name].index(call)]
        is_forced = False
        if self._is_ordered:
            # The call may be applied together with earlier ones, which are then over.
            is_reset = any(each.is_open and each.is_cancel for each in earlier) and not any(
                each.is_cancel and each.since < old.revision for each in earlier if each.is_open
            )
            is_forced = any(it.is_open and it.replace in (None, True) for it in earlier)
            for each in earlier:
                each.is_open = False
            is_kept = old.record and old.record["id"] == new.record["id"]
            self._require(not (is_reset and is_kept), name, "cancel and set have not reset it")
        if old.record and old.record["id"] == new.record["id"]:
            is_changed = new.record.get("missed") != old.record.get("missed")
            self.attempts[name].has_changed_missed |= is_changed
        if old.record is None or is_forced:
            return
        may_replace = call.replace is True or (call.replace and not old.is_waiting)
        self._require(may_replace, name, f"{call} has replaced {old}")
        has_same_times = call.every and call.every == self._call_of(name, old.version).every
        if has_same_times and new.record["id"] == old.record["id"]:
            self._require(new.record["due"] == old.record["due"], name, "a set has moved the run")

    def _check_next_run(self, name, old, new):
        attempts = self.attempts[name]
        call = self._call_of(name, old.version)
        if not call.every:
            # A request for a run after it must not be served by a retry that is skipped.
            later = [it for it in self.calls[name] if it is not call]
            is_requested = any(each.replace == "unless_waiting" for each in later)
            is_skipped = self._is_ordered and old.is_running
            self._require(is_requested and is_skipped, name, "a one-off timer has another due time")
            return
        if attempts.retried_runs or (self._is_ordered and self._later_calls(name, old.version)):
            return
        if call.missed == "all" and old.record.get("missed") == "all":
            step = new.record["due"] - old.record["due"]
            is_over = attempts.may_be_over(old.run_id, self._options)
            # The options of a run that has begun stay as they were at its claim.
            if self._is_only_version(name, old):
                self._require(step == call.every * 1000, name, f"{step} ms of runs are skipped")
                self._require(is_over, name, f"{old.run_id} is left before it is over")

    def _is_only_version(self, name, state):
        same = [
            it for it in self._states[name] if it.record and it.record["id"] == state.record["id"]
        ]
        return len({each.version for each in same}) == 1

    # -- jobs ------------------------------------------------------------------------------------

    def begin(self, process, run):
        name = run.timer
        claimed = self.state_at(name, run.token)
        # A recurring timer's data can be updated between the claim and the start.
        same = [it.version for it in self.states_since(name, run.token) if it.is_running]
        is_current = claimed.is_running and run.data in same
        self._require(is_current, name, f"version {run.data} runs, but the timer was {claimed}")
        if self._is_ordered and is_current:
            later = self._later_calls(name, run.data)
            cancels = [each for each in later if each.is_cancel and each.since < run.token]
            self._require(not cancels, name, f"version {run.data} runs after {cancels[:1]}")
        attempt = self.attempts[name].begin(process, run)
        self._workload.limits.begin(process, attempt)
        return attempt

    # -- the end ---------------------------------------------------------------------------------

    def unfinished(self):
        """Return the one-off timers that have neither succeeded nor been given up."""
        states = {name: self.current(name) for name in self._states}
        return [
            name
            for name, state in states.items()
            if state.record and not state.is_failed and not self._call_of(name, state.version).every
        ]

    def check_last_calls(self):
        """Check that the changes have arrived that no later one has made pointless."""
        for name, calls in self.calls.items():
            decisive = [each for each in calls if each.replace in (None, True)]
            if not decisive:
                continue
            last = decisive[-1]
            later = calls[calls.index(last) :]
            state = self.current(name)
            is_stale = state.record and state.version not in [each.version for each in later]
            self._require(not is_stale, name, f"{state} is stored after {last}")
            sets = [each for each in later if not each.is_cancel]
            self._require(
                not sets or any(it.was_applied for it in sets), name, f"{sets[:1]} is lost"
            )

    def check_requests(self):
        """Check that each ``replace="unless_waiting"`` has led to a run that started after it."""
        for name, calls in self.calls.items():
            state = self.current(name)
            may_be_unseen = self._options["max_attempts"] and state.is_failed
            may_be_unseen = may_be_unseen or self.attempts[name].has_unfit_data
            if state.is_waiting or state.is_running or may_be_unseen:
                continue
            last_start = max((each.started for each in self.attempts[name].all), default=-1.0)
            for call in calls:
                is_promised = call.replace == "unless_waiting" and (
                    call.confirmed_at or self._is_ordered
                )
                if is_promised and call.made_at > last_start:
                    self._require(self._may_be_cancelled(call), name, f"no run has followed {call}")

    def _may_be_cancelled(self, call):
        calls = self.calls[call.name]
        if self._is_ordered:
            return any(each.is_cancel for each in calls[calls.index(call) :])
        return any(
            each.is_cancel for each in calls if (each.confirmed_at or math.inf) > call.made_at
        )
