"""What a repair may do to a stored timer.  These checks see each change in the cluster."""

import json
from typing import NamedTuple

from tests.long.sim.jobs.plans import EVERY_SECONDS
from tests.long.sim.jobs.timer_model import PREFIX


class Stored(NamedTuple):
    record: dict
    claim: dict | None

    @property
    def version(self):
        return self.record["data"]

    @property
    def identity(self):
        """What only a ``set`` or a repair changes."""
        return self.record["id"], self.version

    @property
    def run_id(self):
        return f"{self.record['id']}-{self.record['due']}"

    @property
    def is_recurring(self):
        return bool(self.record["timetable"].get("every"))

    @property
    def is_given_up(self):
        return bool(self.record.get("failed"))

    @property
    def has_failed(self):
        """Whether it is retrying or given up."""
        attempts = self.record.get("attempts", 0) - self.record.get("is_padded", False)
        return bool(attempts and self.record.get("error"))


def read_timer(world, name):
    record, claim = (
        json.loads(world.values.get(f"{PREFIX}{kind}/{name}", "null")) for kind in ("timer", "run")
    )
    return record and Stored(record, claim)


class RepairWrites:
    def __init__(self, workload, names):
        self._workload = workload
        self._world = workload.world
        self._names = names
        self._timers = {}
        self._surviving = set()
        """The versions that were committed since the rewind, or else since the start."""
        self._unrelayed = set()
        self._replayable = set()
        """The versions that were in the outbox after the rewind, and so may be relayed again."""
        self._newest = {}
        """For each timer, the newest surviving version that the cluster has had."""
        self._committed = {}
        """For each timer, the version of its last surviving set or cancellation."""

    def _require(self, holds, name, what):
        self._workload.require(holds, f"{name}: {what}")

    def committed(self, name, version):
        self._surviving.add(version)
        self._unrelayed.add(version)
        self._committed[name] = version

    def rewound(self):
        self._surviving.clear()
        self._newest.clear()
        self._committed.clear()
        waiting = self._workload.waiting_names()
        plans = self._workload.plans().values()
        self._replayable = {plan.version for plan in plans if plan.name in waiting}

    def read_cluster(self):
        """Note the timers of a restored cluster, which no change has brought there."""
        self._timers = {name: read_timer(self._world, name) for name in self._names}

    def changed(self, name):
        old = self._timers.get(name)
        new = read_timer(self._world, name)
        self._timers[name] = new
        if new is None:
            return
        if old is None or old.identity != new.identity:
            self._check_version(name, new.version)
            if self._may_be_relayed(new.version):
                self._unrelayed.discard(new.version)
                return
            self._check_repair(name, old)
        if old and old.is_recurring and new.is_recurring:
            self._check_place(name, old, new)

    def _may_be_relayed(self, version):
        is_chain = self._workload.originals[version].kind == "chain"
        return is_chain or version in self._unrelayed or version in self._replayable

    def _check_version(self, name, version):
        newest = self._newest.get(name, 0)
        committed = self._committed.get(name, 0)
        if version < committed and name not in self._workload.waiting_names():
            newest = committed
        self._require(version >= newest, name, f"version {version} undoes {newest}")
        if version in self._surviving:
            self._newest[name] = version

    def _check_repair(self, name, old):
        model = self._workload.model
        self._require(model.may_differ(name), name, "it is set again, although nothing was lost")
        if old is None:
            return
        is_claimed = old.claim and old.claim["id"] == old.record["id"]
        is_running = (
            is_claimed and f"{PREFIX}worker/{old.claim['lease']:016x}" in self._world.values
        )
        self._require(not is_running, name, "a repair changes it while it is running")
        if old.has_failed and not model.forces:
            is_missing = not old.is_recurring and old.run_id in model.committed_runs
            self._require(is_missing, name, "a repair without force disturbs a failed run")

    def _check_place(self, name, old, new):
        """Only the end of a run moves a recurring timer, and only to its next due time."""
        step = (new.record["due"] - old.record["due"]) / 1000
        has_ended = old.claim and old.claim != new.claim
        is_right = step == 0 or (has_ended and step == EVERY_SECONDS)
        self._require(is_right, name, f"runs are dropped or repeated: it moves by {step} s")
        has_same_ids = old.record["id"] == new.record["id"]
        self._require(has_same_ids, name, "its runs get new IDs, so recorded ones are repeated")
