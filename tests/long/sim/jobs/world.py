"""A run that examines the job layer."""

import random
from collections import Counter
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from unittest.mock import patch

from attrs import evolve

from tests.long.sim.faults import OF_MEMBERS
from tests.long.sim.jobs.assignments import AssignmentWorkload
from tests.long.sim.jobs.faults import JobFaults
from tests.long.sim.jobs.full_cluster import FullClusterWorkload
from tests.long.sim.jobs.outbox import OutboxWorkload
from tests.long.sim.jobs.process import JobProcess
from tests.long.sim.jobs.quota import QUOTA, RESERVE, Level, Usage
from tests.long.sim.jobs.rate_limits import RateLimitWorkload
from tests.long.sim.jobs.recovery import RecoveryWorkload
from tests.long.sim.jobs.replacement import KIND as REPLACEMENT
from tests.long.sim.jobs.replacement import Replacements
from tests.long.sim.jobs.schedules import ScheduleWorkload
from tests.long.sim.jobs.timers import TimerWorkload
from tests.long.sim.jobs.workload import Machine
from tests.long.sim.properties import Violation
from tests.long.sim.world import World
from uring.client import context
from uring.client.jobs.timers import history_cleanup
from uring.client.jobs.timers.editing import changes
from uring.client.jobs.timers.queues import backlogs, due_queue
from uring.client.partitions import worker_options
from uring.core.keyspace.commands import Revoke
from uring.core.keyspace.records import CLIENT
from uring.integrations.sql.outbox_table import OutboxTable

WORKLOADS = (
    *(TimerWorkload, OutboxWorkload, ScheduleWorkload, TimerWorkload, OutboxWorkload),
    *(TimerWorkload, RateLimitWorkload, TimerWorkload, RecoveryWorkload, AssignmentWorkload),
)
"""Consecutive seeds take turns, so that a few of them cover all workloads."""
QUOTA_SECONDS = 5.0
"""How long the faults last in a run with a quota."""
NODE_FAULTS = 0.3
"""The nodes' own faults are this much rarer, or the workers would hardly get anything done."""
NOT_FOR_JOBS = frozenset({*OF_MEMBERS, "broken disk", "full disk"})
"""For a client, these faults are the same as a killed node."""
CALM_SECONDS = 400.0
"""The backoff after crashes alone can take 300 s."""
REPLACEMENT_SHARE = 0.3
"""The share of runs that end with replacements of the cluster."""
PROCESS = {"host": "machine", "pid": 1, "started_at": 0, "command": "sim"}
SMALL_LIMITS = (
    (due_queue, "PAGE", 2),
    (changes, "BULK_BATCH", 2),
    (history_cleanup, "BATCH", 2),
    (backlogs, "KEY_PAGE", 2),
    (backlogs, "SCAN_PAGE", 2),
    (backlogs, "LOOKAHEAD_MS", 0),
    (backlogs, "UNPACKED_MAX", 0),
)


class JobWorld(World):
    spares = 0
    journal_sizes = (1 << 20,)
    """The smaller ones cannot hold the records of jobs that one turn may write."""
    has_key_users = False

    def __init__(self, seed, options):
        choices = random.Random(f"{seed}/jobs")
        if options.quota or seed % 20 == 17:
            self.quota = QUOTA
            self.disk_reserve = RESERVE
            options = evolve(
                options, seconds=QUOTA_SECONDS, without=options.without | {REPLACEMENT}
            )
        sizes = (1,) * (7 if self.quota else 3) + (3,)
        nodes = options.nodes or choices.choice(sizes)
        without = options.without | NOT_FOR_JOBS | ({"transfer"} if nodes == 1 else set())
        amount = options.amount * NODE_FAULTS
        super().__init__(seed, evolve(options, nodes=nodes, without=without, amount=amount))
        self.revision = 0
        """The newest revision that any node has applied."""
        self.values = {}
        self.revoked = set()
        """The leases that a fault has revoked, whose holders cannot know that in time."""
        self.ended_leases = set()
        self.operations = Counter()
        self.remains = []
        self.usage = Usage(self)
        self.is_over = False
        self.waits_for = ""
        self.faults_ended_at = None
        workload = FullClusterWorkload if self.quota else WORKLOADS[seed % len(WORKLOADS)]
        self.workload = workload(self)
        self.has_keepers = self.workload.needs_keepers
        self.worker_faults = JobFaults(self, options.amount * self.workload.fault_share)
        self.machines = [Machine(self, number) for number in range(choices.choice((2, 2, 3)))]
        self.replicas.compare = lambda life: None  # the runs of the nodes' layer do that

    def processes(self):
        return [it.process for it in self.machines if not it.process.has_ended]

    def users(self):
        return [*self.machines, self.worker_faults]

    def applied(self, changes):
        values = {}
        for change in changes:
            self.revision = change.revision
            if change.name[:1] == CLIENT:
                values[change.name[1:].decode()] = change.kv and change.kv.value.decode()
                # Workers delete their other keys, such as a schedule's run key, by themselves.
                if change.kv is None and change.previous.lease and b"/worker/" in change.name:
                    self.ended_leases.add(change.previous.lease)
        for key, value in values.items():
            if self.options.trace:
                self.note(None, f"revision {self.revision}: {key} = {value}")
            if value is None:
                del self.values[key]
            else:
                self.values[key] = value
        self.workload.changed(self.revision, values)

    def revoke(self, lease):
        if (life := self.leader()) is not None:
            self.revoked.add(lease)
            life.later(0.002, "", lambda: life.node.engine.submit([Revoke(lease)], lambda _: None))

    def set_full(self, is_full):
        """Use up the disk or some headroom.  Without a quota, the nodes only report a full disk."""
        if not self.quota:
            for life in self.lives():
                for node in self.hosts:
                    life.node.space.reported(node, is_full)
        elif is_full:
            self.usage.fill(self.random(f"level {self.now}").choice(list(Level)))
        else:
            self.usage.compact()

    def run(self):
        try:
            return evolve(super().run(), operations=self.operations)
        finally:
            self.workload.close()

    @contextmanager
    def _environment(self):
        limits = self.random("limits")
        with ExitStack() as stack:
            stack.callback(random.setstate, random.getstate())
            random.seed(self.seed)
            stack.enter_context(patch("random.seed"))  # autobahn calls it for each node
            # The real value depends on the host and on the temporary directory.
            stack.enter_context(patch.object(OutboxTable, "_identity", lambda *_: "simulated"))
            stack.enter_context(patch.object(worker_options, "describe_process", PROCESS.copy))
            stack.enter_context(patch("time.time", self.wall_time))
            host = SimpleNamespace(gethostname=lambda: "machine", getpid=lambda: 1)
            stack.enter_context(patch.multiple(context, socket=host, os=host))
            if self.quota:
                stack.enter_context(self.usage.measured())
            for module, name, value in SMALL_LIMITS:
                if limits.random() < 0.4:
                    stack.enter_context(patch.object(module, name, value))
            yield

    def _intervene(self):
        self.workload.intervene()

    def _finish(self):
        self.faults.end()
        self.worker_faults.end()
        self.faults_ended_at = self.now
        self.run_until(self.now + 5.0)  # pauses and late copies end by themselves
        operator = JobProcess(self, "operator")
        self.remotes.append(operator)
        finishing = operator.spawn(self._settle(operator))
        deadline = self.now + CALM_SECONDS
        while not finishing.called:
            if self.now > deadline:
                raise Violation(
                    f"liveness: {CALM_SECONDS:.0f} s after the faults, {self.waits_for}"
                )
            self.run_until(self.now + 0.25)
        self.run_until(self.now + 0.01)  # a violation is raised in a step of its own
        is_wanted = self.random("replaces").random() < REPLACEMENT_SHARE
        if is_wanted and REPLACEMENT not in self.options.without and self.entrance is None:
            Replacements(self).run()

    async def _settle(self, operator):
        workload = self.workload
        if self.random("reports").random() < 0.25:
            await workload.check_reports(operator)
        await workload.settle(operator)
        await workload.until(
            operator,
            "workers are unhealthy",
            lambda: [it for each in self.processes() for it in _standing_problems(each)],
        )
        self.is_over = True
        for machine in self.machines:
            machine.stop()
        await workload.until(
            operator, "workers do not stop", lambda: [it.name for it in self.processes()]
        )
        await workload.until(
            operator,
            "keys are left",
            lambda: [key for key in self.values if not workload.is_permanent(key)],
        )


def _standing_problems(process):
    """An outage is reported for 30 seconds, which the run need not wait for."""
    return [it for it in process.client.health().problems if "no node is responding" not in it]
