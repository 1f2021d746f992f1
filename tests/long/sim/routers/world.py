"""A run that examines the workers of a router."""

import math
import random
from collections import Counter
from contextlib import ExitStack, contextmanager
from itertools import count
from types import SimpleNamespace
from unittest.mock import patch

from attrs import evolve

from tests.long.sim.jobs.world import NODE_FAULTS, NOT_FOR_JOBS
from tests.long.sim.migrations import UncheckedProperties
from tests.long.sim.properties import Violation
from tests.long.sim.routers.application import Request
from tests.long.sim.routers.cluster_view import ClusterView
from tests.long.sim.routers.ending_checks import STALLED_SECONDS
from tests.long.sim.routers.faults import RouterFaults
from tests.long.sim.routers.guarantees import Guarantees
from tests.long.sim.routers.plots import choose_plot
from tests.long.sim.routers.process import Machine
from tests.long.sim.sockets import KIND as LATE_COPY
from tests.long.sim.world import World
from uring.client import context
from uring.client.routers import capacity, recorded_owners, records
from uring.client.routers.options import KeyOptions
from uring.core.keyspace.commands import Compare, DeleteRange, Revoke, Txn
from uring.core.keyspace.records import CLIENT
from uring.core.recipes.routers import record_of

FAULT_SECONDS = 2.5
CALM_SECONDS = 30.0
REQUESTS_A_SECOND = 9.0
CLAIM_SHARE = 0.12
BUSY_STOP_SHARE = 0.25
"""The share of runs whose last stop meets stubborn calls."""
KEYS = ("x", "y/ä", "z")
SWEEP_TIMES = {"SWEEP_SECONDS": 1.5, "DOUBT_SECONDS": 0.2}


class RouterWorld(World):
    spares = 0
    journal_sizes = (1 << 20,)
    has_key_users = False
    router_name = "chats"

    def __init__(self, seed, options):
        choices = random.Random(f"{seed}/routers")
        plot = choose_plot(choices, options)
        size = choices.choice(plot.sizes)
        nodes = options.nodes or size
        without = options.without | NOT_FOR_JOBS | plot.without
        without |= {"transfer"} if nodes == 1 else set()
        if choices.random() < 0.6:  # it keeps a worker from doing anything for seconds
            without |= {LATE_COPY}
        amount = options.amount * NODE_FAULTS
        super().__init__(seed, evolve(options, nodes=nodes, without=without, amount=amount))
        self.plot = plot(self)
        self.keys = KEYS[: choices.choice((1, 2, 3, 3))]
        self.has_lifespans = choices.random() < 0.75
        self.key_options = KeyOptions(
            lifespan=None,
            idle=choices.choice((0.0, 0.1, 0.1, 0.6)),
            timeout=1.0,
            shutdown_timeout=choices.choice((0.3, 1.5)),
            max_keys=choices.choice((1, 1, 2, 100)),
            keeps_idle_keys=not self.has_lifespans and seed % 3 > 0,
        )
        self.is_crowded = seed % 5 == 4
        """Whether there are more keys than places, and many requests stay unfinished."""
        if self.is_crowded:
            self.keys = (*KEYS, "v", "w")
            self.key_options = evolve(self.key_options, max_keys=1)
        self.operations = Counter()
        self.remains = []
        self.listeners = {}
        self.processes = {}
        """All processes that have ever run, by their addresses."""
        self.is_over = False
        self.view = ClusterView(self)
        self.guarantees = Guarantees(self)
        self.worker_faults = RouterFaults(self, options.amount)
        self.machines = [Machine(self, name) for name in "abc"[: choices.choice((2, 2, 3))]]
        self._visitors = self.random("visitors")
        self._numbers = count(1)
        # The runs of the nodes' layer check consensus.
        self.properties = UncheckedProperties(self)
        self.replicas.compare = lambda life: None

    def applied(self, changes):
        self.view.apply(changes)

    def step(self):
        super().step()
        self.guarantees.look()
        for machine in self.machines:
            if machine.process is not None:
                machine.process.checks.look()

    def running(self):
        return [each.process for each in self.machines if not each.process.has_ended]

    # -- operators ---------------------------------------------------------------------------------

    def revoke(self, lease):
        def submit(life):
            if lease in self.view.leases:
                self.view.leases[lease].was_taken_away = True
                life.node.engine.submit([Revoke(lease)], lambda _: None)

        self._at_leader(submit)

    def delete_record(self, key):
        def submit(life):
            if key in self.view.records:
                revision = self.view.records[key].revision
                self.view.deleted.add((key, revision))
                name = CLIENT + record_of(self.router_name, key).encode()
                # The comparison tells the checks which ownership has lost its record.
                delete = Txn((Compare(name, "mod", "=", revision),), (DeleteRange(name),))
                life.node.engine.submit([delete], lambda _: None)

        self._at_leader(submit)
        return key

    def _at_leader(self, work):
        if (life := self.leader()) is not None:
            life.later(0.002, "", lambda: work(life))

    # -- visitors ----------------------------------------------------------------------------------

    def _visit(self):
        if not self.faults.active:
            return
        visitors = self._visitors
        # A long TTL makes a run longer, and must not make it more expensive.
        rate = REQUESTS_A_SECOND / (2 if self.plot.keeps_leases else 1)
        self.schedule(visitors.expovariate(rate), "", self._visit)
        process = visitors.choice(self.machines).process
        key = visitors.choice(self.keys)
        if visitors.random() < CLAIM_SHARE:
            for _ in range(visitors.choice((1, 1, 2))):
                self._enter(process, lambda: process.application.claim(key))
        else:
            self._request(process, key)

    def _request(self, process, key, is_stubborn=False):
        request = Request(next(self._numbers), key, is_stubborn)
        self._enter(process, lambda: process.handle(request))
        return request

    def _enter(self, process, work):
        process.schedule(0.0, lambda: process.is_closed or process.spawn(work()))

    # -- the run -----------------------------------------------------------------------------------

    def run(self):
        return evolve(super().run(), operations=self.operations)

    @contextmanager
    def _environment(self):
        with ExitStack() as stack:
            stack.callback(random.setstate, random.getstate())
            random.seed(self.seed)
            stack.enter_context(patch("random.seed", lambda *_: None))  # autobahn calls it
            stack.enter_context(patch("time.time", self.wall_time))
            host = SimpleNamespace(gethostname=lambda: "machine", getpid=lambda: 1)
            stack.enter_context(patch.multiple(context, socket=host, os=host))
            stack.enter_context(patch.object(recorded_owners, "host_id", lambda: "host"))
            stack.enter_context(patch.multiple(records, **SWEEP_TIMES))
            stack.enter_context(patch.object(capacity, "STALLED_SECONDS", STALLED_SECONDS))
            yield

    def _form(self):
        super()._form()
        self.network.begin()

    def _live(self):
        self.wait_until_nothing(lambda: not self.leader() and "the cluster has no leader")
        for machine in self.machines:
            machine.start()
        self.wait_until_nothing(self._absent)
        # Late copies are due by this time, and a plot may take longer than usual.
        self.options = evolve(self.options, seconds=math.inf)
        end = self.now + FAULT_SECONDS
        self.faults.begin()
        self.worker_faults.begin()
        self._visit()
        self.plot.play()
        self.options = evolve(self.options, seconds=max(end, self.now + 1.5))
        self.run_until(self.options.seconds)

    def _finish(self):
        self.faults.end()
        self.worker_faults.end()
        # Requests would remove the leftover records, so this comes first.
        self.wait_until_nothing(self._unsettled)
        for key in self.keys:
            self._expect_answer(key)
        if self._visitors.random() < BUSY_STOP_SHARE:
            self._occupy_workers()
        self.is_over = True
        for process in self.running():
            process.stop()
        self.wait_until_nothing(lambda: [f"{it.name} does not stop" for it in self.running()])
        self.run_until(self.now + 0.01)  # a violation is raised in a step of its own

    def _occupy_workers(self):
        """While the faults last, few stubborn calls meet a stop or a loss."""
        visitors = self._visitors
        for key in self.keys * 3:
            self._request(visitors.choice(self.running()), key, is_stubborn=True)
        self.run_until(self.now + 0.2)
        if self.view.records and not self.plot.keeps_leases and visitors.random() < 0.5:
            self.revoke(self.view.records[min(self.view.records)].lease)
            self.run_until(self.now + visitors.uniform(0.1, self.plot.ttl))
            self.wait_until_nothing(self._absent)

    def wait_until_nothing(self, unfinished):
        deadline = self.now + CALM_SECONDS
        while left := unfinished():
            if self.now > deadline:
                raise Violation(f"liveness: after {CALM_SECONDS:.0f} s, {left}")
            self.run_until(self.now + 0.05)

    def _absent(self):
        processes = [machine.process for machine in self.machines]
        absent = [
            it
            for it in processes
            if it.is_draining or it.is_stopping or it.has_ended or not it.has_joined
        ]
        return [f"{process.name} has not joined" for process in absent]

    def _unsettled(self):
        for process in self.running():
            for work in process.checks.uses:
                work.dismiss()
        if self.key_options.keeps_idle_keys:
            self.guarantees.release_all()
        if absent := self._absent():
            return absent
        for process in self.running():
            owners = process.owners
            if process.requests:
                return f"{process.requests[0]} has no answer from {process.name}"
            if (
                owners.table.keys
                or owners._records._capacity.keys
                or owners.table.shared.hanging._details
            ):
                return f"{process.name} remembers the keys {list(owners.table.keys)}"
            if owners._membership.workers.keys() != self.view.leases.keys():
                return f"{process.name} knows the workers {list(owners._membership.workers)}"
        return self.view.records and f"the records {self.view.records} are left"

    def _expect_answer(self, key):
        requests = []

        def unanswered():
            if not requests or (requests[-1].is_finished and not requests[-1].executions):
                requests.append(self._request(self._visitors.choice(self.machines).process, key))
            return not requests[-1].executions and f"{key} does not answer"

        self.wait_until_nothing(unanswered)
