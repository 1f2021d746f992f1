"""The guarantees of ``reconcile``, for the application in ``recovery.py``."""

from __future__ import annotations

import json

from tests.long.sim.jobs.timer_model import PREFIX


class RepairModel:
    def __init__(self, workload, names):
        self.is_rewound = False
        self.is_repaired = False
        self.has_run = set()
        """The timers whose job has done its work since the repair."""
        self._workload = workload
        self._world = workload.world
        self._names = names
        self._is_repairing = False
        self._surviving = set()
        """The versions that were committed since the rewind, or else since the start."""
        self._newest = {}
        """For each timer, the version below which the cluster must not be set any more."""
        self._seen = {}
        self._ids = {}
        self._changed_meanwhile = set()
        self._left_alone = set()

    def _stored(self, name, kind="timer"):
        return json.loads(self._world.values.get(f"{PREFIX}{kind}/{name}", "null"))

    def committed(self, name, version, kind):
        self._world.note(None, f"commits {name} version {version}: {kind}")
        self._surviving.add(version)
        self._changed_meanwhile.add(name)
        if kind in ("soon", "distant"):
            self._ids[version] = None

    def must_win(self, name, version):
        """Note a set or cancellation that no earlier change is waiting in front of."""
        self._newest[name] = version

    def rewound(self):
        self.is_rewound = True
        self._surviving.clear()
        self._newest.clear()

    def read_cluster(self):
        """Note the timers of a restored cluster, which no change has brought there."""
        records = {name: self._stored(name) for name in self._names}
        self._seen = {name: (it["id"], it["data"]) for name, it in records.items() if it}

    def changed(self, values):
        for name in self._names:
            is_changed = f"{PREFIX}timer/{name}" in values or f"{PREFIX}run/{name}" in values
            if is_changed and (record := self._stored(name)):
                self._check_version(name, record)
                if self._is_repairing:
                    self._note_if_active(name, is_old_run=False)

    def _check_version(self, name, record):
        version = record["data"]
        if self._seen.get(name) == (record["id"], version):
            return
        self._seen[name] = (record["id"], version)
        newest = self._newest.get(name, 0)
        self._workload.require(version >= newest, f"{name}: version {version} undoes {newest}")
        if version in self._surviving:
            self._newest[name] = version
        if version in self._ids and not self.is_rewound:
            is_same = self._ids[version] in (None, record["id"])
            self._workload.require(is_same, f"{name}: version {version} is set twice")
            self._ids[version] = record["id"]

    def _note_if_active(self, name, is_old_run):
        """A repair leaves a timer alone that is running, retrying or given up, even a wrong one.

        A run from before the repair can be wrong in a second way: its commit may have been lost.
        """
        record = self._stored(name)
        if not record or not (self._stored(name, "run") or record.get("attempts")):
            return
        plan = self._workload.plans().get(name)
        run_id = f"{record['id']}-{record['due']}"
        is_recorded = (run_id,) in self._workload.database.rows("SELECT run FROM effects")
        is_wrong = plan is None or plan.version != record["data"]
        if (is_wrong or is_old_run) and not (plan and is_recorded):
            self._left_alone.add(name)

    def begin_repair(self):
        self._is_repairing = True
        self._changed_meanwhile.clear()
        self._left_alone.clear()
        for name in self._names:
            self._note_if_active(name, is_old_run=True)

    def end_repair(self, report):
        self._is_repairing = False
        self.is_repaired = True
        self.has_run.clear()
        for kind in ("missing", "changed", "extra"):
            self._world.operations[f"{kind} timers"] += len(getattr(report, kind))
        is_needed = self.is_rewound or not report.has_differences
        self._workload.require(is_needed, f"without a rewind, a repair has found {report}")

    def _promised_names(self):
        exempt = self._left_alone - self._changed_meanwhile if self.is_rewound else ()
        return [name for name in self._names if name not in exempt]

    def differences(self):
        versions = {name: plan.version for name, plan in self._workload.plans().items()}
        return [
            name
            for name in self._promised_names()
            if versions.get(name) != (self._stored(name) or {}).get("data")
        ]

    def idle_timers(self):
        """Return the timers that are due soon or again and again, but have not run."""
        plans = self._workload.plans()
        return [
            name
            for name in self._promised_names()
            if name in plans and plans[name].kind != "distant" and name not in self.has_run
            if not (self._stored(name) or {}).get("failed")
        ]
