"""The faults of a router's workers, and the mistakes of its operators."""

from functools import partial

from tests.long.sim.jobs.faults import JobFaults

OF_PROCESSES = {
    "restart worker": 0.25,
    "drain worker": 0.2,
    "kill worker": 0.15,
    "pause worker": 0.15,
    "cut off worker": 0.15,
    "isolate worker": 0.15,
    "lost lease": 0.2,
    "deleted record": 0.3,
}
"""How often each kind comes in a second."""
OF_APPLICATIONS = {
    "slow lifespan": 0.15,
    "hanging lifespan": 0.03,
    "failing lifespan": 0.05,
    "long request": 0.15,
    "stubborn use": 0.6,
    "released key": 0.1,
    "open claim": 0.5,
    "spawned task": 0.08,
}
OF_OPERATIONS = OF_APPLICATIONS | {
    "lost reply": 0.02,
    "late reply": 0.005,
    "duplicate request": 0.05,
    "lost request": 0.04,
    "late request": 0.08,
    "replayed request": 0.2,
    "unknown outcome": 0.06,
    "stale reply": 0.08,
    "fault at reply": 0.04,
    "broken connection": 0.03,
    "late connection": 0.05,
}
"""The share of operations that each kind hits."""
RATES = OF_PROCESSES | OF_OPERATIONS


class RouterFaults(JobFaults):
    rates = RATES
    of_operations = tuple(OF_OPERATIONS)

    def end(self):
        for machine in self.world.machines:
            machine.process.steps_left = None

    def hit(self, process):
        """Strike a worker that is about to read the reply to a claim or a release."""
        seconds = process.random.uniform(0.5, 1.5) * process.ttl
        process.steps_left = 0
        process.fate = process.random.choice(
            (
                partial(process.pause, seconds),
                partial(process.pause, seconds),
                partial(process.kill, has_witness=True),
                process.stop,
            )
        )

    def _restart_worker(self, random, machine):
        machine.process.stop()
        return machine.process.name

    def _drain_worker(self, random, machine):
        machine.process.drain(random.uniform(0.2, 3.0))
        return machine.process.name

    def _isolate_worker(self, random, machine):
        machine.process.forwarding.isolated_until = self.world.now + random.uniform(0.2, 2.0)
        return machine.process.name

    def _lost_lease(self, random, machine):
        leases = machine.process.leases()
        for lease in leases:
            self.world.revoke(lease)
        return leases and machine.process.name

    def _deleted_record(self, random, machine):
        keys = sorted(self.world.view.records)
        return keys and self.world.delete_record(random.choice(keys))
