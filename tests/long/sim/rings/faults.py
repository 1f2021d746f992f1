"""The faults of workers, and the changes that make vnodes move."""

from __future__ import annotations

from functools import partial

from tests.long.sim.jobs.faults import JobFaults
from tests.long.sim.rings.machine import TTL

CHANGES = {
    "join ring": 0.4,
    "leave ring": 0.25,
    "change weight": 0.4,
}
"""Every run has these, because the other faults matter most during handoffs."""
OF_PROCESSES = {
    "restart worker": 0.1,
    "kill worker": 0.15,
    "kill in directory": 0.2,
    "pause worker": 0.15,
    "cut off worker": 0.15,
    "fault in handoff": 0.9,
    "empty disk": 0.1,
}
"""How often each kind comes in a second."""
OF_OPERATIONS = {
    "lost reply": 0.04,
    "late reply": 0.01,
    "replayed request": 0.08,
    "broken connection": 0.02,
    "silent connection": 0.01,
    "late connection": 0.02,
    "slow storage": 0.02,
    "failing storage": 0.03,
    "slow directory": 0.02,
    "long block": 0.03,
    "nested block": 0.1,
}
"""The share of operations that each kind hits."""
RATES = CHANGES | OF_PROCESSES | OF_OPERATIONS
STEPS = ("dump", "load", "drop", "mark", "mark", "commit", "commit")
"""The steps of a handoff at which a fault can aim."""


class RingFaults(JobFaults):
    rates = RATES
    of_operations = tuple(OF_OPERATIONS)

    def __init__(self, world, amount):
        super().__init__(world, amount)
        missing = [kind for kind in CHANGES if kind not in self._kinds]
        self._kinds += [kind for kind in missing if kind not in world.options.without]
        self._aimed = []
        self._has_lost_a_disk = False

    def end(self):
        self._aimed.clear()
        for machine in self.world.machines:
            machine.disk.volume.changes_left = None
            if machine.is_running:
                machine.process.steps_left = None

    def aim(self, random, strike):
        """Call ``strike(process)`` when some process reaches a random step of a handoff."""
        step = random.choice(STEPS)
        self._aimed += [(step, None)] * random.choice((0, 0, 1, 2))
        self._aimed.append((step, strike))
        return f"at {step}"

    def reached(self, process, step):
        aimed = next((each for each in self._aimed if each[0] == step), None)
        if aimed is not None:
            self._aimed.remove(aimed)
            if strike := aimed[1]:
                strike(process)

    def _strike(self, kind):
        if not self.world.faults.active:
            return
        self._plan(kind)
        random = self._randoms[kind]
        wants_running = kind != "join ring"
        machines = [each for each in self.world.machines if each.is_running == wants_running]
        strike = getattr(self, "_" + kind.replace(" ", "_"))
        if machines and (told := strike(random, random.choice(machines))):
            self._count(kind, told)

    def _join_ring(self, random, machine):
        machine.turn_on()
        return machine.name

    def _leave_ring(self, random, machine):
        machine.ask_to("leave")
        return machine.name

    def _change_weight(self, random, machine):
        machine.weight = random.choice([each for each in (1, 2, 4) if each != machine.weight])
        machine.ask_to("stop")
        return f"{machine.name} to {machine.weight}"

    def _restart_worker(self, random, machine):
        machine.ask_to("stop")
        return machine.name

    def _kill_worker(self, random, machine):
        process = machine.process
        return self._soon(random, process, partial(process.crash, random.random() < 0.5))

    def _kill_in_directory(self, random, machine):
        machine.disk.volume.changes_left = random.randrange(15)
        return machine.name

    def _fault_in_handoff(self, random, machine):
        return self.aim(random, partial(self._hit, random))

    def _hit(self, random, process):
        """Strike the process within its next few events, or strike another one immediately."""
        running = [each.process for each in self.world.machines if each.is_running]
        victim = process if random.random() < 0.6 else random.choice(running)
        seconds = random.uniform(0.2, 2 * TTL)
        victim.steps_left = random.randrange(4) if victim is process else 0
        victim.fate = random.choice(
            (
                partial(victim.crash, True),
                partial(victim.crash, True),
                partial(victim.crash, False),
                partial(victim.pause, seconds),
                partial(victim.cut_off, seconds),
            )
        )

    def _empty_disk(self, random, machine):
        # A second loss could take the last directory that knows the ring.
        if self._has_lost_a_disk:
            return None
        self._has_lost_a_disk = True
        machine.lose_disk()
        self.world.operator.abandon(machine)
        return machine.name
