"""The faults of workers, their clocks and their connections, of the quota and of the database."""

from functools import partial

RATES = {
    "kill worker": 0.25,
    "restart worker": 0.15,
    "pause worker": 0.2,
    "cut off worker": 0.15,
    "lost lease": 0.15,
    "wrong clock": 0.2,
    "full quota": 0.08,
    "database away": 0.15,
    "database busy": 0.2,
    "database read-only": 0.1,
    "lost reply": 0.02,
    "late reply": 0.005,
    "duplicate request": 0.05,
    "lost commit": 0.15,
    "failed delete": 0.4,
}
"""How often each kind comes in a second; for the last five, the share of operations it hits."""
OF_OPERATIONS = ("lost reply", "late reply", "duplicate request", "lost commit", "failed delete")
FAR_AHEAD_SECONDS = 90.0


class JobFaults:
    rates = RATES
    of_operations = OF_OPERATIONS

    def __init__(self, world, amount):
        self.world = world
        self._randoms = {kind: world.random(f"fault {kind}") for kind in self.rates}
        mood = world.random("job mood")
        kinds = [kind for kind in self.rates if mood.random() < 0.55]
        if world.quota:
            self.rates = self.rates | {"full quota": 0.4}
        self._kinds = [kind for kind in kinds if kind not in world.options.without]
        self._amount = 10 ** mood.uniform(-0.3, 0.3) * amount

    def begin(self):
        for kind in self._kinds:
            if kind not in self.of_operations:
                self._plan(kind)

    def end(self):
        self.world.set_full(False)
        self.world.workload.set_database_fault(None)
        for process in self.world.processes():
            process.skew = 0.0
            process.steps_left = None

    def strikes(self, kind):
        """Return whether a fault hits the current operation."""
        if not self.world.faults.active or kind not in self._kinds:
            return False
        is_hit = self._randoms[kind].random() < self.rates[kind] * self._amount
        if is_hit:
            self._count(kind, "now")
        return is_hit

    def _count(self, kind, text):
        self.world.faults.counts[kind] += 1
        self.world.note(None, f"fault: {kind}: {text}")

    def _plan(self, kind):
        wait = self._randoms[kind].expovariate(self.rates[kind] * self._amount)
        self.world.schedule(wait, "", partial(self._strike, kind))

    def _strike(self, kind):
        if not self.world.faults.active:
            return
        self._plan(kind)
        random = self._randoms[kind]
        machine = random.choice(self.world.machines)
        if kind.startswith("database"):
            told = self._database(random, kind)
        else:
            told = getattr(self, "_" + kind.replace(" ", "_"))(random, machine)
        if told:
            self._count(kind, told)

    def _soon(self, random, process, fate):
        """Let ``fate`` strike between two events, which is likely within a busy moment."""
        process.steps_left = random.randrange(30)
        process.fate = fate
        return process.name

    def _kill_worker(self, random, machine):
        process = machine.process
        return self._soon(random, process, partial(process.kill, random.random() < 0.5))

    def _restart_worker(self, random, machine):
        machine.stop(hurry=random.random() < 0.5)
        return machine.process.name

    def _pause_worker(self, random, machine):
        process = machine.process
        return self._soon(random, process, partial(process.pause, random.uniform(0.2, 4.0)))

    def _cut_off_worker(self, random, machine):
        if not machine.process.has_ended:
            machine.process.cut_off(random.uniform(0.2, 4.0))
        return machine.process.name

    def _lost_lease(self, random, machine):
        leases = self.world.workload.leases(machine.process)
        for lease in leases:
            self.world.revoke(lease)
        return leases and machine.process.name

    def _wrong_clock(self, random, machine):
        if not self.world.workload.tolerates_wrong_clocks:
            return None
        process = machine.process
        process.skew = random.choice((-FAR_AHEAD_SECONDS, -2.0, 2.0, *[FAR_AHEAD_SECONDS] * 3))
        # A worker that knows the cluster's time ignores a clock that is far ahead.
        if process.skew < FAR_AHEAD_SECONDS or not process.knows_the_time():
            process.highest_skew = max(process.highest_skew, process.skew)
        return f"{process.name} by {process.skew} s"

    def _full_quota(self, random, machine):
        seconds = random.uniform(0.3, 4.0)
        self.world.set_full(True)
        self._later(seconds, partial(self.world.set_full, False))
        return f"for {seconds:.2f} s"

    def _database(self, random, kind):
        workload = self.world.workload
        if not workload.has_database:
            return None
        seconds = random.uniform(0.2, 4.0)
        workload.set_database_fault(kind.removeprefix("database "))
        self._later(seconds, partial(workload.set_database_fault, None))
        return f"for {seconds:.2f} s"

    def _later(self, seconds, undo):
        self.world.schedule(seconds, "", lambda: self.world.faults.active and undo())
