"""Every kind of worker gets the same errors, in the simulator's world."""

import os
from collections import Counter
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

from twisted.internet.defer import CancelledError, Deferred

from tests.client.named_rings.scenario import Scenario
from tests.client.routers.scenario import OPTIONS
from tests.long.sim.rings.machine import PORT, TTL, Machine
from tests.long.sim.rings.process import WorkerProcess
from tests.selection import slow
from uring.client.leases.renewal import HeldLease
from uring.client.named_rings.options import check_worker_options
from uring.client.routers.recorded_owners import RecordedOwners
from uring.client.routers.ring_owners import RingOwners
from uring.client.workers.port_options import PortOptions
from uring.core.partitions.keeper import Keeper
from uring.errors import BadRequest, DiskFull, Forbidden, NoLeader, Unauthorized

FORWARDING = SimpleNamespace(sockets="", cut=lambda lease, is_still_entry=False: None)


async def forever(held=None):
    await Deferred()


def port_of(process):
    address = process.machine.name, PORT
    return PortOptions(address, address, None)


def ring_options(process):
    machine = process.machine
    own = {"worker": machine.name, "directory": machine.directory}
    return {**own, "ttl": TTL, "weight": 1, "parallel": 1, "value": ""}


async def timers(process, work):
    jobs = process.client.timers("set", ttl=TTL)
    if work is not forever:
        await jobs.set("timer", after=0)
    await jobs.run(work, retries=5)


async def schedule(process, work):
    await process.client.schedule("report", every=999 if work is forever else 1, ttl=TTL).run(work)


async def partitions(process, work):
    await process.client.partitions("parts", 1, ttl=TTL).run(work)


async def background(process, work):
    process.client.partitions("background", 1, ttl=TTL).start(work)
    await process.client.run_schedules()


async def items(process, work):
    bots = process.client.assignments("bots", 1, ttl=TTL)
    await bots.add("item")
    await bots.run(work)


async def candidate(process, work):
    await process.client.election("boss", TTL).run(work)


async def member(process, work):
    await process.client.group("web", TTL).join("me").start()
    await forever()


async def ring(process, work):
    port = {"listen": f"{process.machine.name}:{PORT}", "plaintext": True}
    async with process.ring.join(process.storage, **port, **ring_options(process)):
        await forever()


async def router(process, work):
    owners = RecordedOwners(process.client._context, "chats", OPTIONS, port_of(process), TTL, None)
    await owners.start(FORWARDING)
    await forever()


async def ringrouter(process, work):
    options = check_worker_options(port_of(process), **ring_options(process))
    context = process.client._context
    await RingOwners(context, process.ring.name, OPTIONS, options, process.storage).start(
        FORWARDING
    )
    await forever()


RESTARTING = timers, schedule, partitions, background, items
WITH_CALLER = *RESTARTING, candidate
"""The workers that run inside a call, which can raise their error."""
WITHOUT_CALLER = member, ring, router, ringrouter
ALL = *WITH_CALLER, *WITHOUT_CALLER


class Timeout(BaseException):
    """Like gevent's."""


class Process(WorkerProcess):
    def _logged(self, event):
        """Allow tracebacks in the log."""


def table(kinds, state):
    return {kind.__name__: state for kind in kinds}


@slow
class EveryWorkerTests(Scenario):
    def setUp(self):
        super().setUp()
        (life,) = (host.life for host in self.world.hosts.values())
        Keeper(life.node.engine, life.clock, lambda: True, life.clock.seconds).start()
        self.workers = {}
        self.addCleanup(self.workers.clear)

    def process(self, name, token=""):
        machine = Machine(self.world, name)
        with patch.dict(os.environ, {"URING_TOKEN": token} if token else {}):
            machine.process = Process(machine, name)
        self.world.machines.append(machine)
        self.world.remotes.append(machine.process)
        return machine.process

    def run_worker(self, kind, work=forever, token=""):
        process = self.process(kind.__name__, token)
        self.workers[kind.__name__] = process.client, self.begin(kind(process, work))

    def state_of(self, client, outcome):
        if outcome:
            return outcome[0].type
        if not client.health():
            return "unhealthy"
        followers = client._context.transport.cluster.followers
        has_lease = any(isinstance(it, HeldLease) and it.seconds_left for it in followers)
        return "joined" if has_lease else "idle"

    def assert_reaches(self, expected):
        for _ in range(80):
            self.run_for(0.25)
            states = {name: self.state_of(*worker) for name, worker in self.workers.items()}
            if states == expected:
                break
        self.assertEqual(states, expected)

    def run_all(self, token=""):
        for kind in ALL:
            self.run_worker(kind, token=token)
        self.run_for(1.5)
        self.assert_reaches(table(ALL, "joined"))

    def test_worker_that_cannot_join_again_is_unhealthy_until_it_can(self):
        self.run_all()
        for error in Forbidden, BadRequest, DiskFull, NoLeader:
            with patch.object(HeldLease, "keep", side_effect=error("not now")):
                for client, _ in self.workers.values():
                    for each in list(client._context.transport.cluster.followers):
                        if isinstance(each, HeldLease) and each.seconds_left:
                            each._lose("the test has ended it")
                # The transport reports a real outage for these workers.
                quiet = (timers, schedule, candidate, member) if error is NoLeader else ()
                self.assert_reaches(table(ALL, "unhealthy") | table(quiet, "idle"))
            self.assert_reaches(table(ALL, "joined"))

    def test_removed_token_raises_unauthorized_although_the_node_throttles_it(self):
        secret = self.result(self.operator.client.add_token("admin"))["token"]
        admin = self.process("admin", secret).client
        token = self.result(admin.add_token("write"))
        self.run_all(token["token"])
        self.result(admin.remove_token(token["id"]))
        self.assert_reaches(table(WITH_CALLER, Unauthorized) | table(WITHOUT_CALLER, "unhealthy"))
        self.workers.clear()
        restarted = timers, schedule, partitions, background, candidate, member
        for kind in restarted:
            self.run_worker(kind, token=token["token"])
        self.assert_reaches(table(restarted, Unauthorized))

    def assert_work_is_restarted(self, error):
        calls = Counter()

        async def work(kind, held):
            calls[kind] += 1
            if calls[kind] == 1:
                raise error
            await forever()

        for kind in RESTARTING:
            self.run_worker(kind, partial(work, kind))
        self.until(lambda: all(calls[kind] > 1 for kind in RESTARTING))
        self.assert_reaches(table(RESTARTING, "joined"))

    def test_work_is_restarted_after_an_exception(self):
        self.assert_work_is_restarted(ValueError)

    def test_work_is_restarted_after_a_base_exception(self):
        self.assert_work_is_restarted(Timeout)

    def test_work_is_restarted_after_a_stray_cancellation(self):
        self.assert_work_is_restarted(CancelledError)

    def test_work_is_restarted_after_a_stray_generator_exit(self):
        self.assert_work_is_restarted(GeneratorExit)

    def test_candidate_raises_the_base_exception_of_its_work(self):
        async def lead(leadership):
            raise Timeout

        self.run_worker(candidate, lead)
        self.assert_reaches(table([candidate], Timeout))
