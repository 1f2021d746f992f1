"""Runs a SessionRouter's workers in the simulator's world, with its checks but without faults."""

from types import SimpleNamespace

from attrs import evolve

from tests.client.routers.scenario import OPTIONS, Scenario
from tests.long.sim.routers.plots import Replacement
from tests.long.sim.sessions.process import SessionProcess
from tests.long.sim.sessions.world import SessionWorld


class SessionScenario(Scenario):
    world_class = SessionWorld

    def setUp(self):
        super().setUp()
        self.world.plot = Replacement(self.world)

    def create(self, name, **options):
        self.world.key_options = evolve(OPTIONS, keeps_idle_keys=True, **options)
        process = SessionProcess(self.world, name)
        self.world.machines.append(SimpleNamespace(process=process))
        return process

    def join_all(self, names, **options):
        workers = [self.join(name, **options) for name in names]
        self.until(lambda: all(len(each.membership.workers) == len(names) for each in workers))
        return workers

    def ask(self, entry, key, within=30):
        """Return the process that executes a request, or its refusal."""
        request = entry.request(key)
        self.until(lambda: request.is_finished, within)
        return request.executor or request.refusal

    def start_sessions(self, entry):
        return [self.ask(entry, f".{number}") for number in range(12)]
