"""The faults of workers, and the changes that make vnodes move."""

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
}
"""How often each kind comes in a second."""
OF_OPERATIONS = {
    "fault at dump": 0.02,
    "fault at load": 0.04,
    "fault at drop": 0.02,
    "fault at mark": 0.015,
    "fault at commit": 0.15,
    "fault at block": 0.01,
    "kill before write": 0.03,
    "lost reply": 0.04,
    "late reply": 0.01,
    "replayed request": 0.08,
    "stuck commit": 0.25,
    "broken connection": 0.02,
    "silent connection": 0.01,
    "late connection": 0.02,
    "slow storage": 0.02,
    "failing storage": 0.03,
    "slow search": 0.7,
    "files in use": 0.05,
    "leftovers": 0.6,
    "slow directory": 0.02,
    "long block": 0.03,
    "nested block": 0.1,
    "reset at commit": 0.2,
    "pause in block": 0.03,
}
"""The share of operations that each kind hits."""
RATES = CHANGES | OF_PROCESSES | OF_OPERATIONS


class RingFaults(JobFaults):
    rates = RATES
    of_operations = tuple(OF_OPERATIONS)

    def __init__(self, world, amount):
        super().__init__(world, amount)
        missing = [kind for kind in CHANGES if kind not in self._kinds]
        self._kinds += [kind for kind in missing if kind not in world.options.without]
        self.on_step = lambda process, step: None
        self._is_quiet = False
        self._hits = world.random("hits")

    def end(self):
        for machine in self.world.machines:
            machine.disk.volume.changes_left = None
            if machine.is_running:
                machine.process.steps_left = None

    def cause_handoffs(self):
        """Restart the worker with the fewest vnodes, and let it take most of them."""
        machines = [each for each in self.world.machines if each.has_started and not each.refusal]
        if not machines:
            return
        machine = min(machines, key=lambda each: (len(each.vnodes), not each.is_running))
        machine.weight = 2 * sum(each.weight for each in machines)
        if machine.is_running:
            machine.ask_to("stop")
        machine.turn_on()

    def set_quiet(self, is_quiet):
        """Interrupt or resume all random faults, including those of the nodes."""
        self._is_quiet = is_quiet
        self.world.faults.active = not is_quiet

    def reached(self, process, step):
        """Often strike when a process reaches a step of a handoff, which takes milliseconds."""
        self.on_step(process, step)
        if self.strikes(f"fault at {step}"):
            self._hit(self._hits, process)
        elif step == "commit" and self.strikes("reset at commit"):
            for stream in process.streams:
                stream.reset()
        # Only without ``hold`` can others take a vnode over while its block is paused.
        elif step == "block" and not self.world.hold and self.strikes("pause in block"):
            process.pause(3 * TTL)

    def _strike(self, kind):
        if self._is_quiet or self.world.faults.active:
            self._plan(kind)
        if not self.world.faults.active:
            return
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

    def _hit(self, random, process):
        """Strike the process within its next few events, or strike another one immediately."""
        running = [each.process for each in self.world.machines if each.is_running]
        victim = process if random.random() < 0.6 else random.choice(running)
        seconds = random.uniform(0.2, 3 * TTL)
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
