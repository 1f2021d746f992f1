"""An operator restores, recovers, copies and imports, while workers and holders of a lock run on.

Tokens never fall, each step ends with one working owner for each partition, and an import disturbs
nobody.  This follows the calm of a world, and replaces its cluster by clusters of one node, each of
which takes over all addresses.  Consensus is not checked any more.
"""

import io
from contextlib import suppress
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

import msgspec
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater

from tests.long.sim.actors import spawn, violated
from tests.long.sim.partitions import overlap
from tests.long.sim.process import Host, address
from tests.long.sim.properties import Properties, Violation
from tests.long.sim.remote import Remote
from tests.long.sim.replicas import Replicas
from tests.long.sim.stores import open_files
from tests.support.commands import single
from uring.cli.commands.copy import Copy
from uring.cli.commands.export import Export
from uring.cli.exit_codes import Stop
from uring.cli.import_export.file_format import read_records
from uring.cli.import_export.importer import Import
from uring.core.keyspace import history, keys, leases
from uring.core.keyspace.commands import Put, RaiseCounters
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.keyspace.successor_revision import EPOCH, clock_revision
from uring.core.recipes.transactions import delete_op
from uring.errors import NoLeader, UringError
from uring.raft_node.backup.backup_file import BackupReader
from uring.server.recovery import new_cluster, recover, restore

KIND = "migration"
NAME, COUNT = "moved", 4
PREFIXES = (f"partitions/{NAME}/", f"{NAME}/")
TTL_MAX = 6.0
PATIENCE_SECONDS = 40.0
STEPS = 4


class UncheckedProperties(Properties):
    started = sent = look = lambda *_: None


class UncheckedReplicas(Replicas):
    outcome = applied = lambda *_: None


class Operator:
    """The means to back up, stop and replace the cluster of a world whose faults have ended."""

    kind = KIND

    def __init__(self, world, random):
        self.world = world
        self.random = random
        self.backups = []
        self.programs = []

    def _start(self, work):
        self.programs.append(spawn(self.world, work))

    def _violated(self, what):
        violated(self.world, f"{self.kind}: {what}")

    def _until(self, condition, what):
        world = self.world
        deadline = world.now + PATIENCE_SECONDS
        while not condition():
            if world.now > deadline:
                raise Violation(f"{self.kind}: {what} after {PATIENCE_SECONDS:.0f} s")
            world.run_until(world.now + 0.1)

    def _keys(self, prefix, life=None):
        state, name = (life or self.world.leader()).directory.state, CLIENT + prefix.encode()
        return [KeyValue(*each) for each in keys.iterate(state, name, keys.after(name))]

    def _ask(self, call):
        """Return the result of ``call(client)``, which is repeated until it succeeds."""
        process, results = Remote(self.world, self.random), []

        async def ask():
            while not results:
                with suppress(UringError, Stop):  # a command ends with Stop
                    results.append(await call(process.client))

        self._start(ask())
        self._until(lambda: results, "the operator has no answer")
        return results[0]

    def _call(self, life, call):
        """Return what ``call(done)`` passes to ``done`` within the process of a node."""
        results = []
        life.later(0.0, "", partial(call, results.append))
        self._until(lambda: results or not life.alive, "the node has not answered")
        if not results:
            raise NoLeader("the node has been restarted")
        if isinstance(results[0], UringError):
            raise results[0]
        return results[0]

    def _back_up(self):
        def is_ready():
            leader = self.world.leader()
            return leader is not None and leader.node.availability.refusal() is None

        self._until(is_ready, "no leader can make a backup")  # a new one has to catch up first
        leader, file = self.world.leader(), io.BytesIO()
        backup = self._call(leader, lambda done: done(leader.node.engine.begin_backup()))
        while piece := self._call(leader, backup.next):
            file.write(piece)
        self.backups.append(file.getvalue())

    def _stop_cluster(self):
        """Stop all nodes.  Some operators then wait until all leases are over."""
        world = self.world
        world.entrance = world.leader().host
        for node in world.hosts:
            world.turn_off(node)
        world.run_until(world.now + self.random.choice((0.05, 0.05, 1.0, TTL_MAX)))

    def _start_node(self, node, files):
        world = self.world
        host = world.hosts[node] = Host(
            node, files, lives=world.hosts[node].lives, cluster_version=world.upgrade.newest
        )
        world.begin(host)
        self._until(lambda: world.leader() is not None, "the new cluster has no leader")
        return host

    def _start_restored(self, data):
        files = self.world.hosts[1].files.empty()
        directory = open_files(files, 1)
        new_cluster.begin(directory)
        backup = BackupReader(io.BytesIO(data))
        restore._install(directory, backup, lambda size: None)
        new_cluster.finish(directory, address(1))
        self.world.entrance = self._start_node(1, files)


class Migrations(Operator):
    def __init__(self, world):
        super().__init__(world, world.random("migrations"))
        self.workers = []
        self.fenced_by_time = []
        """The processes of the workers that stop when they cannot renew their leases."""
        self.running = {}
        """The partitions that are worked on, with their processes."""
        self.begun = []
        self.locks = []
        """All turns at the lock."""
        self.lock_token = 0
        self.exclusive_from = 0.0
        """Before this time, owners that the cluster does not know may still work."""
        self.exports = []
        self.is_over = False

    def run(self):
        """Raises Violation."""
        world = self.world
        for watcher in world.watchers:
            watcher.leave()
        world.run_until(world.now + 0.1)
        world.properties, world.replicas = UncheckedProperties(world), UncheckedReplicas(world)
        for number in range(2):
            self._start(self._contend(Remote(world, world.random(f"migrating holder {number}"))))
        steps = (self._restore, self._restore, self._recover, self._copy, self._import)
        changes = (self._add_worker, self._add_worker, self._stop_worker, self._delete_worker)
        self._add_worker()
        with (
            patch.object(recover, "VERSION", world.upgrade.newest),
            patch.object(restore, "VERSION", world.upgrade.newest),
            patch.object(new_cluster, "time", SimpleNamespace(time=self._wall_time)),
            patch.object(new_cluster, "os", SimpleNamespace(urandom=self.random.randbytes)),
        ):
            for number in range(STEPS):
                self._settle()
                if not number or self.random.random() < 0.4:
                    self._back_up()
                    self._export()
                for step in (self.random.choice(changes), self.random.choice(steps)):
                    what = step.__name__.strip("_").replace("_", " ")
                    world.note(None, f"{KIND}: {what}")
                    world.faults.counts[f"{KIND}: {what}"] += 1
                    step()
                    self._settle()
        self.is_over = True
        while self.workers:
            self.workers.pop().stop()
        self._until(lambda: all(each.called for each in self.programs), "programs have not ended")

    def _wall_time(self):
        return EPOCH + 1e7 + self.world.now

    # -- the programs ----------------------------------------------------------------------------

    def _add_worker(self):
        process = Remote(self.world, self.random)
        self.world.remotes.append(process)
        options = {
            "worker": self.random.choice((None, f"worker {len(self.world.remotes)}")),
            "grace": 0.0,
            "ttl": self.random.uniform(3.0, TTL_MAX),
            "keep_on": self.random.random() < 0.4,
        }
        jobs = process.client.partitions(NAME, COUNT, **options)
        self.workers.append(jobs)
        if not jobs.keep_on:
            self.fenced_by_time.append(process)

        async def run():
            while jobs in self.workers:
                with suppress(UringError):  # its first requests were lost
                    await jobs.run(partial(self._work, jobs))

        self._start(run())

    def _stop_worker(self):
        if len(self.workers) > 1:
            self.workers.pop(self.random.randrange(len(self.workers))).stop()

    def _delete_worker(self):
        """Delete the key of a worker, whose partitions then move before it has stopped."""
        key = self.random.choice(self._keys(f"partitions/{NAME}/workers/")).key.decode()
        self.exclusive_from = float("inf")
        self._ask(lambda client: client.txn(then=[delete_op(key)], repeatable=True))
        self.exclusive_from = self.world.now + TTL_MAX

    async def _work(self, jobs, part):
        for other in self.begun:
            if overlap(part, other) and other.token >= part.token:
                self._violated(f"{part.key} begins with token {part.token} after {other.token}")
        if self.world.now >= self.exclusive_from:
            for other, by in self.running.items():
                if overlap(part, other) and other.is_held and not by.keep_on:
                    self._violated(f"{part.key} and {other.key} are owned at once")
        self.begun.append(part)
        self.running[part] = jobs
        try:
            await Deferred()
        finally:
            del self.running[part]

    async def _contend(self, process):
        self.world.remotes.append(process)
        while not self.is_over:
            lock = process.client.lock(NAME, process.random.uniform(3.0, TTL_MAX))
            with suppress(UringError):
                async with lock:
                    self._acquired(lock)
                    seconds = 0.0 if self.is_over else process.random.choice((0.3, 2.0, 6.0))
                    await lock.run(self._sleep(process, seconds))
            await self._sleep(process, 0.2)

    async def _sleep(self, process, seconds):
        await deferLater(process.clock, seconds)

    def _acquired(self, lock):
        if lock.token <= self.lock_token:
            self._violated(f"the lock has the token {lock.token} after {self.lock_token}")
        if self.world.now >= self.exclusive_from and any(each.is_held for each in self.locks):
            self._violated("the lock has two holders")
        self.lock_token = lock.token
        self.locks.append(lock)

    # -- waiting ---------------------------------------------------------------------------------

    def _settle(self):
        self._until(self._is_settled, "the workers do not share the partitions")
        self._until(lambda: any(each.is_held for each in self.locks), "nobody has the lock")

    def _is_settled(self):
        """Return whether all workers are registered, and work on their stored shares."""
        if self.world.leader() is None:
            return False
        stored = self._keys(f"partitions/{NAME}/owners/")
        owners = {(each.key.decode(), each.create_revision) for each in stored}
        loads = [len(each.now) for each in self.workers]
        return (
            owners == {(part.key, part.token) for part in self.running}
            and not any(b"next" in each.value for each in stored)
            and len(owners) == sum(loads) == COUNT
            and max(loads) - min(loads) <= 1
            and len(self._keys(f"partitions/{NAME}/workers/")) == len(self.workers)
        )

    # -- export and import -----------------------------------------------------------------------

    def _export(self):
        async def export(client):
            exporting = Export(client)
            return [each.json() for prefix in PREFIXES async for each in exporting.records(prefix)]

        state, earlier = self.world.leader().directory.state, []
        for item in (each for prefix in PREFIXES for each in self._keys(prefix)):
            ttl = {"ttl": leases.load(state, item.lease).ttl_ms / 1000} if item.lease else {}
            earlier.append({"key": item.key.decode(), "value": item.value.decode(), **ttl})
        self.exports += [self._ask(export), earlier]  # an earlier release exported everything

    def _import(self):
        lines = [msgspec.json.encode(each) for each in self.random.choice(self.exports)]
        begun, memberships = len(self.begun), [each._membership for each in self.workers]
        self._ask(lambda client: Import(client).run(read_records(io.BytesIO(b"\n".join(lines)))))
        held = {each.key.encode(): each.lease for each in self.locks if each.is_held}
        for item in self._keys(f"{NAME}/"):
            if item.lease != held.get(item.key, item.lease):
                raise Violation(f"{KIND}: an import has taken {item.key} from its lease")
        self.world.run_until(self.world.now + 1.0)
        # Lost requests may end the lease of a worker at any time.
        if len(self.begun) > begun and not any(each.has_ended for each in memberships):
            raise Violation(f"{KIND}: {self.begun[-1].key} begins because of an import")

    # -- new clusters ----------------------------------------------------------------------------

    def _restore(self):
        self.exclusive_from = self.world.now + TTL_MAX
        self._stop_cluster()
        self._start_restored(self.random.choice(self.backups))

    def _recover(self):
        """Recover the leader, whose log has all owners: none of them may be overtaken."""
        host = self.world.leader().host
        if self.fenced_by_time:  # it learns of the new cluster later than the others
            self.random.choice(self.fenced_by_time).cut_off(TTL_MAX)
        self._stop_cluster()
        host.files.begin()
        recover.recover(open_files(host.files, host.id), None)
        self.world.entrance = self._start_node(host.id, host.files)

    def _copy(self):
        """Copy to a new cluster, and let the programs use it without restarting them."""
        old = self.world.leader()
        items = [each for prefix in PREFIXES for each in self._keys(prefix)]
        revision, _ = history.present(old.directory.state)
        self.exclusive_from = self.world.now + TTL_MAX
        self._stop_cluster()
        files = old.host.files.empty()
        self.world.bootstrap({1: files}, self.world.upgrade.newest)
        host = self._start_node(1, files)

        def submit(command):
            self._call(
                host.life, lambda done: host.life.node.engine.submit([command], single(done))
            )

        def store(prefix, puts):
            for each in puts:
                submit(Put(CLIENT + each.key, each.value))

        source = SimpleNamespace(pages=lambda prefix: [items])
        Copy(source, SimpleNamespace(put=store), b"", b"").run()
        submit(RaiseCounters(revision, clock_revision(self._wall_time())))
        self.world.entrance = host
