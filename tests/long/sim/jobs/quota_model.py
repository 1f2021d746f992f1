"""The guarantees of timers in a full cluster, checked against what their jobs really did."""

import json
from collections import Counter, defaultdict

from tests.long.sim.jobs.attempts import JobFailed

RESULT_BYTES_MAX = 500
"""How much a result may add to a timer above the quota, according to the manual."""


class QuotaModel:
    """No name is reused, except by a job that renews its own timer."""

    def __init__(self, workload, set_name, retries):
        self.records = {}
        self.cancelled = set()
        self.finished = set()
        """The timers whose last run has succeeded."""
        self._workload = workload
        self._world = workload.world
        self._prefix = f"timers/{set_name}/"
        self._retries = retries
        self._failures = Counter()
        self._first_sizes = {}
        self._sizes = {}
        self._failed_when_full = defaultdict(dict)
        """Timer -> the label of an error -> when it was raised."""

    def new_error(self, name):
        """Return an error whose message and traceback both contain a unique label."""
        self._failures[name] += 1
        label = f"<{name} {self._failures[name]}>"
        if self._world.usage.is_reported_full():
            self._failed_when_full[name][label] = self._world.now
        error = JobFailed(label + self._workload.random.choice('x"é') * 450)
        # Long notes displace the frames, whose paths would make the usage depend on the host.
        error.add_note(("-" * 400 + "\n") * 10 + f"traceback of {label}")
        return error

    def changed(self, values):
        for key, text in values.items():
            if not key.startswith(f"{self._prefix}timer/"):
                continue
            name = key.rpartition("/")[2]
            if text is None:
                self._check_deletion(name)
            else:
                self._check_record(name, text, values)

    def _require(self, holds, name, what):
        self._workload.require(holds, f"{name}: {what}")

    def _check_deletion(self, name):
        del self.records[name]
        is_over = name in self.finished or name in self.cancelled
        self._require(is_over, name, "the timer is deleted before its last run has succeeded")

    def _check_record(self, name, text, values):
        record = json.loads(text)
        error = record.get("error") or ""
        failures = self._failures[name]
        counted = record.get("failures", 0)
        self._require(counted <= failures, name, f"a retry is lost to {error:.60}")
        if record.get("failed"):
            self._require(failures > self._retries, name, f"it is given up early: {error:.60}")
        size = len(text.encode())
        self._first_sizes.setdefault(name, size)
        if counted > self.records.get(name, {}).get("failures", 0):
            self._require(f"<{name} " in error, name, f"the job's error is stored as {error!r}")
            for label, moment in self._failed_when_full[name].items():
                if label in error and self._world.usage.is_full_since(moment):
                    self._check_bounds(name, label, size, values)
        self.records[name] = record
        self._sizes[name] = size

    def _check_bounds(self, name, label, size, values):
        self._workload.count("results above the quota")
        has_traceback = any(f"traceback of {label}" in (each or "") for each in values.values())
        self._require(not has_traceback, name, "a traceback is stored above the quota")
        has_history = values.get(f"{self._prefix}history/{name}")
        self._require(not has_history, name, "history is stored above the quota")
        added = size - self._first_sizes[name]
        is_bounded = added <= RESULT_BYTES_MAX or size <= self._sizes[name]
        self._require(is_bounded, name, f"results have added {added} bytes above the quota")
