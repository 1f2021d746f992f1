"""A run that examines the workers of a ``SessionRouter``."""

from contextlib import contextmanager
from unittest.mock import patch

from attrs import evolve

from tests.long.sim.properties import Violation
from tests.long.sim.routers.plots import OUTAGE, Outage, Replacement
from tests.long.sim.routers.world import RouterWorld
from tests.long.sim.sessions.faults import LongOutage, SessionFaults
from tests.long.sim.sessions.process import SessionMachine
from uring.client.routers import known_processes, session_owners
from uring.client.routers.session_owners import HERE
from uring.client.routers.tags import number_of

REQUESTS_A_SECOND = 20.0
NEW_SESSIONS = 60
"""So many miss one of three workers less than once in ten billion runs."""
FORGED = "0123456789abcdef.1"


class SessionWorld(RouterWorld):
    def __init__(self, seed, options):
        super().__init__(seed, options)
        choices = self.random("sessions")
        # A replacement's run has all faults of the workers, which an outage should also meet.
        may_swap = isinstance(self.plot, Replacement) and OUTAGE not in options.without
        if isinstance(self.plot, Outage) or (may_swap and choices.random() < 0.4):
            self.plot = LongOutage(self)
        idle = choices.choice((0.0, 0.3, 2.0))
        self.key_options = evolve(
            self.key_options, idle=idle, keeps_idle_keys=True, successor_timeout=1.0
        )
        self.worker_faults = SessionFaults(self, options.amount)
        self.machines = [SessionMachine(self, each.name) for each in self.machines]

    @contextmanager
    def _environment(self):
        with (
            super()._environment(),
            patch.object(session_owners, "host_id", lambda: "host"),
            patch.object(known_processes, "REJOIN_SECONDS", 1.5),
        ):
            yield

    def _visit(self):
        if not self.faults.active:
            return
        visitors = self._visitors
        self.schedule(visitors.expovariate(REQUESTS_A_SECOND), "", self._visit)
        current = visitors.choice(self.machines).process.session
        earlier = visitors.choice(list(self.processes.values())).session
        new = f".{next(self._numbers)}"
        (key,) = visitors.choices((current, earlier, new, HERE, FORGED), (8, 4, 4, 2, 1))
        visitors.choice(self.machines).process.request(key, visitors.choice((0.0, 0.01, 0.4)))

    def _finish(self):
        self.faults.end()
        self.worker_faults.end()
        # A late fault can still cost a worker its lease.
        self.run_until(self.now + self.plot.ttl)
        self.wait_until_nothing(self._unsettled)
        self._check_placement()
        self.is_over = True
        for process in self.running():
            process.drain(3.0)
        self.wait_until_nothing(lambda: [f"{it.name} does not stop" for it in self.running()])
        self.run_until(self.now + 0.01)  # a violation is raised in a step of its own

    def _unsettled(self):
        if absent := self._absent():
            return absent
        for process in self.running():
            others = {each.tag for each in self.running() if each is not process}
            silent_until = max(process.paused_until, process.forwarding.isolated_until)
            if process.is_draining or process.requests or self.now < silent_until:
                return f"{process.name} is still draining, or has unanswered requests"
            if process.membership.workers.keys() != self.view.leases.keys():
                return f"{process.name} has an outdated list"
            if process.owners._processes.by_tag.keys() != others:
                return f"{process.name} knows {list(process.owners._processes.by_tag)}"
            if process.forwarding.pools - set(map(number_of, others)):
                return f"{process.name} keeps connecting to a process that is gone"
        return None

    def _check_placement(self):
        running = self.running()
        started = [running[0].request(f".{number}") for number in range(NEW_SESSIONS)]
        if self._executors(started) != set(running):
            raise Violation("new: some worker gets no sessions")
        dead = [each.session for each in self.processes.values() if each.has_ended]
        for key in (FORGED, *dead):
            # An entry that has only just read its first list may refuse.
            if len(self._executors([each.request(key) for each in running]) - {None}) > 1:
                raise Violation(f"new: the session {key} starts again on several workers")

    def _executors(self, requests):
        self.wait_until_nothing(
            lambda: [f"{each.key} has no answer" for each in requests if not each.is_finished]
        )
        return {each.executor for each in requests}
