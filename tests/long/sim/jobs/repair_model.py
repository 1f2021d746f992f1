"""What ``reconcile`` must report and achieve, for the application in ``recovery.py``."""

from tests.long.sim.jobs.repair_writes import RepairWrites, read_timer
from tests.long.sim.jobs.timer_model import PREFIX

LISTS = ("missing", "changed", "extra", "given_up", "skipped")


class RepairModel:
    def __init__(self, workload, names):
        self.writes = RepairWrites(workload, names)
        self.forces = workload.random.random() < 0.4
        self.removes = workload.random.random() < 0.8
        self.is_rewound = False
        self.finished_repairs = 0
        self.left = set()
        """The timers that need another repair, with ``force`` and ``remove``."""
        self.edited = set()
        """The timers whose plans were changed without them."""
        self.committed_runs = set()
        self.has_run = set()
        """The timers whose job has done its work since the last repair."""
        self._workload = workload
        self._world = workload.world
        self._names = names
        self._lost_runs = set()
        self._before = {}
        """The timers at the start of the current repair."""
        self._changed_meanwhile = set()
        self._claimed_meanwhile = set()

    def _require(self, holds, name, what):
        self._workload.require(holds, f"{name}: {what}")

    def may_differ(self, name):
        return self.is_rewound or name in self.edited

    def committed(self, name, version, kind):
        self._world.note(None, f"commits {name} version {version}: {kind}")
        self.writes.committed(name, version)
        self._changed_meanwhile.add(name)

    def rewound(self):
        self.is_rewound = True
        self.writes.rewound()
        kept = {run for (run,) in self._workload.database.rows("SELECT run FROM effects")}
        self._lost_runs = self.committed_runs - kept
        self.committed_runs &= kept

    def changed(self, values):
        for key in values:
            kind, _, name = key.removeprefix(PREFIX).partition("/")
            if kind in ("timer", "run"):
                self.writes.changed(name)
            if kind == "run":
                self._claimed_meanwhile.add(name)

    def begin_repair(self):
        timers = {name: read_timer(self._world, name) for name in self._names}
        self._before = {name: timer for name, timer in timers.items() if timer}
        self._changed_meanwhile = self._workload.waiting_names()
        self._claimed_meanwhile = {name for name, timer in self._before.items() if timer.claim}

    def end_repair(self, report):
        self.finished_repairs += 1
        self.has_run.clear()
        listed = {kind: {name for _, name in getattr(report, kind)} for kind in LISTS}
        for kind, names in listed.items():
            self._world.operations[f"{kind} timers"] += len(names)
        self._check_findings(listed)
        self._check_given_up(listed)
        self.left = listed["skipped"] | self._ending_without_effect()
        if not self.removes:
            self.left |= listed["extra"]
        if not self.forces:
            self.left |= listed["given_up"]
        hidden = sorted(set(self.differences()) - self._workload.waiting_names())
        self._require(not hidden, hidden, f"neither repaired nor named in {report}")

    def _check_findings(self, listed):
        active = self._claimed_meanwhile | self._changed_meanwhile
        found = listed["missing"] | listed["changed"] | listed["extra"]
        if self.forces:
            idle = sorted(listed["skipped"] - active)
            self._require(not idle, idle, "skipped in spite of force")
            # A job that has committed may be waiting for a retry, which no plan expects.
            done = {name for name, it in self._before.items() if it.run_id in self.committed_runs}
            found -= listed["extra"] & (done | self._claimed_meanwhile)
        wrong = sorted(name for name in found if not self.may_differ(name))
        self._require(not wrong, wrong, "reported as different, although nothing was lost")

    def _check_given_up(self, listed):
        for name in sorted(self._workload.plans().keys() - self._changed_meanwhile):
            timer = read_timer(self._world, name)
            if timer and timer.is_given_up and name not in self._claimed_meanwhile:
                self._require(not self.forces, name, "it stays given up in spite of force")
                is_named = name in listed["given_up"] | listed["skipped"]
                self._require(is_named, name, "it is given up, but not named")

    def _ending_without_effect(self):
        """No repair can know that a running job has committed, if the database has lost that.

        Without ``force``, a repair also trusts a running job whose claim comes from a backup.
        """
        ended = set(self._lost_runs)
        if self.is_rewound and not self.forces:
            ended |= self.committed_runs
        timers = self._before.items()
        return {name for name, it in timers if it.claim and it.run_id in ended}

    def differences(self):
        """Return the timers that disagree with their plans, although no report has left them."""
        plans = self._workload.plans()
        return [
            name
            for name in self._names
            if name not in self.left
            if not self._agrees(plans.get(name), read_timer(self._world, name))
        ]

    def _agrees(self, plan, timer):
        if timer is None:
            return plan is None
        if plan is None:
            is_done = not timer.is_recurring and timer.run_id in self.committed_runs
            return is_done or timer.is_given_up
        due = timer.record["due"] / 1000
        is_timed = plan.runs_once and max(due, plan.due) > self._world.wall_time()
        return timer.version == plan.version and not (is_timed and abs(due - plan.due) >= 1)

    def idle_timers(self):
        """Return the timers that are due soon or again and again, but have not run."""
        return [
            name
            for name, plan in self._workload.plans().items()
            if plan.kind != "distant" and name not in self.has_run
            if not ((timer := read_timer(self._world, name)) and timer.is_given_up)
        ]
