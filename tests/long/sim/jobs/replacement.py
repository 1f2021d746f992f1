"""An operator replaces or restores the cluster, while programs that use every recipe run on.

This follows the calm of a run, because the models of the workloads assume a single history.  Each
new cluster has one node, which takes over all addresses.
"""

from contextlib import suppress
from types import SimpleNamespace
from unittest.mock import patch

from twisted.internet.defer import Deferred

from tests.long.sim.jobs.process import JobProcess
from tests.long.sim.migrations import Operator, UncheckedProperties, UncheckedReplicas
from tests.long.sim.properties import Violation
from tests.support.commands import single
from uring.client.transport.commands import Command
from uring.core.keyspace import leases
from uring.core.keyspace.commands import Grant, RaiseCounters
from uring.errors import UringError
from uring.server.recovery import new_cluster

KIND = "replacement"
TTL = 6.0
RECOVERY_SECONDS = TTL + 20.0
FIRST_REVISION = 100_000
"""So high that an empty cluster does not reach it by itself."""
STRANGERS = 24
"""How many leases another program takes in an empty cluster: more than the programs have used."""


class Program:
    """A process that uses each recipe, and records when each has last worked."""

    def __init__(self, world, name):
        self.world = world
        self.process = process = JobProcess(world, name)
        self.client = client = process.client
        self.name = name
        self.worked_at = {}
        self.items = set()
        self.lock = None
        self.lease = 0
        self.settings = client.settings("config/")
        self.member = client.group("group", TTL).join(name)
        world.remotes.append(process)

    async def start(self):
        client = self.client
        client.timers(self.name, ttl=TTL).start(self._job("timer"))
        client.timers(f"keyed-{self.name}", ttl=TTL).start(self._job("keyed timer"), per_key=1)
        client.schedule(self.name, every=2, ttl=TTL).start(self._job("schedule"))
        client.assignments("items", 2, ttl=TTL).start(self._serve_item)
        client.election(self.name, TTL).start(self._lead)
        await self.settings.start()
        await self.member.start()
        self.process.spawn(self._watch())
        self.process.spawn(self._keep_calling())

    def _job(self, what):
        async def job(run):
            self.worked_at[what] = self.world.now

        return job

    async def _serve_item(self, item):
        self.items.add(item)
        try:
            await Deferred()
        finally:
            self.items.discard(item)

    async def _lead(self, leadership):
        self.worked_at["election"] = self.world.now
        await Deferred()

    async def _watch(self):
        async for _ in self.client.watch(prefix="config/"):
            self.worked_at["watch"] = self.world.now

    async def _keep_calling(self):
        limit = self.client.rate_limit("limit", 100)
        while True:
            await self.process.sleep(1.0)
            with suppress(UringError):
                await self.client.timers(self.name).set("t", after=0)
                await self.client.timers(f"keyed-{self.name}").set(
                    "t", after=0, concurrency_key="k"
                )
                await limit.acquire()
                self.worked_at["rate limit"] = self.world.now

    async def hold(self):
        self.lock = self.client.lock(f"lock-{self.name}", TTL)
        await self.lock.acquire()
        self.lease = await self.client.grant(600)

    def unfinished(self, since, color):
        """Return what has not worked since the time ``since``."""
        recipes = ("timer", "keyed timer", "schedule", "election", "watch", "rate limit")
        left = [each for each in recipes if self.worked_at.get(each, 0.0) < since]
        if self.settings.get("color") != color or not self.settings.is_current:
            left.append("settings")
        if not self.member.is_current:
            left.append("group")
        return [f"{self.name}: {each}" for each in left]


class Replacements(Operator):
    kind = KIND

    def __init__(self, world):
        super().__init__(world, world.random(KIND))
        self.running = [Program(world, name) for name in ("p", "q")]
        self._rounds = 0

    def run(self):
        """Raises Violation."""
        world = self.world
        world.properties = UncheckedProperties(world)
        world.replicas = UncheckedReplicas(world)
        world.has_keepers = True
        self._restart_nodes()
        self._submit(RaiseCounters(FIRST_REVISION, 0))
        for program in self.running:
            self._await(program.process, program.start())
        self._expect_work(0.0)
        self._back_up()
        with (
            patch.object(new_cluster, "time", SimpleNamespace(time=world.wall_time)),
            patch.object(new_cluster, "os", SimpleNamespace(urandom=self.random.randbytes)),
        ):
            for _ in range(2):
                self._replace(self.random.choice((self._empty, self._same_id, self._restore)))

    def _await(self, process, call):
        running = process.spawn(call)
        self._until(lambda: running.called, f"{process.name} has no answer")

    def _require(self, holds, what):
        if not holds:
            raise Violation(f"{KIND}: {what}")

    def _errors(self):
        return [sum("was replaced or" in it for it in each.process.errors) for each in self.running]

    def _restart_nodes(self):
        nodes = self.world.nodes()
        for node in nodes:
            self.world.turn_off(node)
        for node in nodes:
            self.world.turn_on(node)
        self._until(lambda: self.world.leader() is not None, "the cluster has no leader")

    def _replace(self, start_cluster):
        world = self.world
        for program in self.running:
            self._await(program.process, program.hold())
        errors = self._errors()
        if self.random.random() < 0.5:
            self._fail_over()
            self._require(self._errors() == errors, "a failover counts as a replacement")
        self._leave_a_write_in_doubt()
        what = start_cluster.__name__.strip("_").replace("_", " ")
        world.note(None, f"{KIND}: {what}")
        world.faults.counts[f"{KIND}: {what}"] += 1
        self._stop_cluster()
        for program in self.running:
            program.process.cut_off(float("inf"))
        strangers = start_cluster()
        for program in self.running:
            program.process.cut_off(0.0)
        self._expect_work(world.now)
        for program in self.running:
            self._require(not program.lock.is_held, f"{program.name} still holds its old lock")
            self._await(program.process, self._use_old_lease(program))
        self._require(self._errors() == [each + 1 for each in errors], "no single error is logged")
        self._require(not self._keys("in-doubt"), "an old write is sent to the new cluster")
        state = world.leader().directory.state
        for lease in strangers:
            self._require(leases.load(state, lease).alive, f"the lease {lease} is revoked")

    def _fail_over(self):
        host = self.world.leader().host
        self.world.turn_off(host.id)
        self.world.run_until(self.world.now + 0.2)
        self.world.turn_on(host.id)
        self.world.run_until(self.world.now + 3.0)
        self._until(lambda: self.world.leader() is not None, "the cluster has no leader")

    def _leave_a_write_in_doubt(self):
        """Send a write whose reply will not arrive, and which may be retried for a long time."""
        program = self.running[0]
        transport = program.client._transport
        limits = transport.limits._replace(timeout=RECOVERY_SECONDS)
        self._until(lambda: transport._serves(True), "the client has no connection")
        write = Command("Put", {"key": "in-doubt", "store": ""}, repeatable=True)
        program.process.spawn(transport.ask(write, limits), UringError)
        self._require(write.was_sent, "the write was not sent")

    async def _use_old_lease(self, program):
        with suppress(UringError):
            await program.client.keep_alive(program.lease)
            self._violated(f"{program.name} renews a lease of the previous cluster")
        with suppress(UringError):
            await program.client.revoke(program.lease)
        await program.lock.release()

    def _expect_work(self, since):
        self._rounds += 1
        color = f"color {self._rounds}"
        admin = JobProcess(self.world, f"admin {self._rounds}")
        self.world.remotes.append(admin)
        self._await(admin, admin.client.put("config/color", color))
        self._await(admin, admin.client.assignments("items", 2).add("item", color))

        def unfinished():
            left = [it for each in self.running for it in each.unfinished(since, color)]
            if [it.data for each in self.running for it in each.items if it.is_held] != [color]:
                left.append("items")
            if len(self._keys("groups/group/")) != len(self.running):
                left.append("members")
            return left

        deadline = (since or self.world.now) + RECOVERY_SECONDS
        while left := unfinished():
            self._require(self.world.now < deadline, f"these do not work again: {left}")
            self.world.run_until(self.world.now + 0.25)

    # -- new clusters, which return the leases of other programs ----------------------------------

    def _empty(self):
        """Start an empty cluster, whose revision may pass the old one before anybody notices."""
        self.world.cluster = self.random.randbytes(16)
        strangers = self._same_id()
        seen = max(each.client._transport.cluster.revision for each in self.running)
        if self.random.random() < 0.5:
            self._submit(RaiseCounters(seen + 100, 0))
        return strangers

    def _same_id(self):
        files = self.world.hosts[1].files.empty()
        self.world.bootstrap({1: files}, self.world.upgrade.newest)
        self.world.entrance = self._start_node(1, files)
        return [self._submit(Grant(600_000)).id for _ in range(STRANGERS)]

    def _submit(self, command):
        life = self.world.leader()
        return self._call(life, lambda done: life.node.engine.submit([command], single(done)))

    def _restore(self):
        self._start_restored(self.backups[0])
        return []
