"""The steps of the upgrade: two nodes forward, both back, and then all three forward."""

import subprocess
from collections import Counter
from contextlib import ExitStack, closing
from itertools import product
from pathlib import Path

from twisted.internet.task import deferLater
from twisted.internet.threads import deferToThread

from tests.long.upgrade import checks, job_checks, job_worker, participant, ring_checks, ring_worker
from tests.long.upgrade.participant import END, PARTITIONS, PREFIX, SHARED_LOCK
from tests.long.upgrade.programs import CURRENT, MixedCluster
from tests.releases import jobs
from tests.support.nodes import form
from tests.support.programs import Program, environment_for
from tests.support.waiting import TimedOut, until
from uring.client import Client
from uring.core.keyspace.state_machine import StateMachine
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.store.directory import open_directory

PATIENCE_SECONDS = 120
KINDS = ("written", "seen", "owned")
"""The kinds of notes that show progress."""
STEP_WRITES = 50
"""The writes that each participant must complete in each state of the cluster."""
OLD_RING_WORKER = "old-ring-worker"


class Stuck(Exception):
    """A step cannot be completed."""


def digest_of(node):
    """Return a hash of the replicated state of a stopped node."""
    with closing(open_directory(node.data_dir, node.node_id)) as directory:
        return StateMachine().digest(directory.state).hex()


class Upgrade:
    def __init__(self, reactor, directory, release, python, options):
        self.reactor = reactor
        self.directory = directory
        self.release = release
        self.cluster = MixedCluster.on_free_ports(3, directory, options=options, reactor=reactor)
        self.nodes = {node.node_id: node for node in self.cluster.servers}
        self.endpoints = [node.address for node in self.cluster.servers]
        self.client = Client(*self.endpoints, reactor=reactor, timeout=30)
        self.programs, self.notes = {}, []
        self.ended_nodes = []
        self.pythons = {"old": python, "new": CURRENT}
        self.job_notes, self.left_jobs, self.job_holders = [], {}, ExitStack()
        self.ring_notes = []

    async def run(self):
        """Return figures, and what is wrong."""
        old = self.pythons["old"]
        new = self.pythons["new"]
        try:
            await self.start()
            await self.replace(1, new)
            await self.replace(2, new)
            await self.replace(1, old)
            await self.replace(2, old, "KILL")  # the release replays the journal of the new program
            await self.replace(2, new, "KILL")  # and the other way round
            await self.replace(1, new)
            await self.replace(3, new, version=VERSION)
            if self.release.cluster_version < VERSION:
                await self.refuse_release(2)
            wrong = [*await self.finish_ring(), *await self.finish()]
        except (Stuck, TimedOut) as problem:
            wrong = [str(problem)]
        finally:
            await self.stop()
        return self.figures(), wrong

    # -- steps -----------------------------------------------------------------------------------

    async def start(self):
        for node in self.nodes.values():
            node.python = self.pythons["old"]
            node.on_exit = lambda node, code: self.ended_nodes.append(node)
        await form(self.cluster)
        await self.client.set_ring_size(ring_worker.SIZE)
        for name, python in self.pythons.items():
            self.ring_notes.append(self.start_program(ring_worker, f"{name}-ring-worker", python))
        for name, python in self.pythons.items():
            self.notes.append(self.start_program(participant, name, python))
            await self.leave_jobs(name, python)
            self.job_notes.append(self.start_program(job_worker, f"{name}-worker", python))
        await self.progress()
        if len({notes.of["program"][0][0] for notes in self.notes}) != len(self.notes):
            raise Stuck("the participants run the same program")

    def start_program(self, module, name, python):
        """Return the notes of the new process."""
        path = self.directory / f"{name}.notes"
        path.touch()
        command = [python, "-P", Path(module.__file__), name, path, *self.endpoints]
        options = {"env": environment_for(python), "stdin": subprocess.PIPE}
        self.programs[name] = Program(command, self.directory / f"{name}.log", **options)
        self.programs[name].start()
        return checks.Notes(name, path)

    async def run_jobs_program(self, python, action, prefix):
        """Return its report.  The process lives until ``job_holders`` is closed."""
        program = jobs.running(python, action, self.endpoints, prefix)
        try:
            _, report = await deferToThread(self.job_holders.enter_context, program)
        except RuntimeError as error:
            raise Stuck(f"{action} the jobs of the {prefix} version: {error}") from None
        return report

    async def leave_jobs(self, name, python):
        """Create jobs in every state.  Those that run do so throughout the upgrade."""
        self.left_jobs[name] = await self.run_jobs_program(python, "leave", name)

    async def resume_jobs(self):
        """Kill the processes with running jobs, and let the other version continue their work."""
        self.job_holders.close()
        wrong = []
        for name, left in self.left_jobs.items():
            other = self.pythons["new" if name == "old" else "old"]
            resumed = await self.run_jobs_program(other, "resume", name)
            wrong += [f"jobs of the {name} version: {it}" for it in jobs.problems(left, resumed)]
        return wrong

    async def replace(self, node_id, python, signal_name="TERM", version=None):
        """Restart a node with another program when it has missed writes, and let it lead."""
        node = self.nodes[node_id]
        version = version or self.release.cluster_version
        program = "this checkout" if python == CURRENT else "the release"
        print(f"node {node_id}: SIG{signal_name}, then {program}", flush=True)
        await node.stop(PATIENCE_SECONDS, signal_name=signal_name)
        await self.progress()
        node.python = python
        node.start()

        async def leads():
            await self.client.transfer(node_id)
            return (await self.status(node_id))["leader"] == node_id

        async def has_version():
            found = {(await self.status(each))["cluster_version"] for each in self.nodes}
            return found == {version}

        await self.until(f"node {node_id} does not lead", leads)
        await self.progress()
        await self.until(f"the cluster version is not {version}", has_version)

    async def refuse_release(self, node_id):
        """After the cluster version was raised, the release must neither start nor do harm."""
        node, on_exit = self.nodes[node_id], self.nodes[node_id].on_exit
        await node.stop(PATIENCE_SECONDS)
        node.python = self.pythons["old"]
        node.on_exit = None
        node.start()

        await self.until("the release runs with the new cluster version", lambda: not node.running)
        if "start the newer uring" not in node.output():
            raise Stuck(f"the release does not say why it has ended:\n{node.output()}")
        node.on_exit = on_exit
        await self.replace(node_id, CURRENT, version=VERSION)

    async def finish_ring(self):
        """Upgrade the release's ring worker, end both workers, and return what is wrong."""
        print("the release's ring worker: SIGKILL, then this checkout", flush=True)
        self.programs[OLD_RING_WORKER].kill()
        self.start_program(ring_worker, OLD_RING_WORKER, CURRENT)
        await self.progress()
        # The workers keep writing, so their notes must be read before their data.
        notes = [each.read() for each in self.ring_notes]
        stored = await until(
            lambda: ring_checks.stored_values(self.client, self.directory),
            "the handoffs do not finish",
            PATIENCE_SECONDS,
        )
        for each in notes:
            self.programs.pop(each.name).kill()
        return list(ring_checks.lost_writes(notes, stored))

    async def finish(self):
        """End the participants and the nodes, and return what is wrong."""
        end = await self.client.put(END, "")

        def have_ended():
            return all(each.has_exited for each in self.programs.values())

        await self.until("the participants do not end", have_ended)
        stored = {item.key: (item.value, item.revision) async for item in self.client.keys(PREFIX)}
        notes = [each.read() for each in self.notes]
        return [
            *checks.lost_writes(notes, stored),
            *checks.wrong_watches(notes, stored, end),
            *checks.lost_locks(notes),
            *checks.two_owners(notes),
            *await self.wrong_jobs(),
            *await self.different_states(),
        ]

    async def wrong_jobs(self):
        notes = [each.read() for each in self.job_notes]
        timers = await self.client.timers(job_worker.TIMERS).list()
        return [
            *job_checks.wrong_attempts(notes),
            *job_checks.wrong_due_times(notes),
            *job_checks.wrong_remaining_timers(notes, {each.name: each.failed for each in timers}),
            *await self.resume_jobs(),
        ]

    async def different_states(self):
        """Both programs must have applied each entry with the same result."""

        async def is_quiet():
            if (await self.client.page("leased/", limit=1)).items:
                return False
            before = await self.applied()
            await deferLater(self.reactor, 4)  # longer than the last leases
            return len(before | await self.applied()) == 1

        await self.until("the nodes do not come to rest", is_quiet)
        await self.cluster.stop(PATIENCE_SECONDS)
        digests = {each: digest_of(node) for each, node in self.nodes.items()}
        return [] if len(set(digests.values())) == 1 else [f"the states differ: {digests}"]

    async def stop(self):
        self.job_holders.close()
        for program in self.programs.values():
            program.kill()
        await self.client.close()
        await self.cluster.stop()

    # -- waiting ---------------------------------------------------------------------------------

    async def status(self, node_id):
        return await self.cluster.clients[node_id - 1].status()

    async def applied(self):
        return {(await self.status(each))["applied_index"] for each in self.nodes}

    async def progress(self):
        """Wait until each version has written, watched, locked, worked, run jobs and got vnodes."""
        began = [{kind: len(each.read().of[kind]) for kind in KINDS} for each in self.notes]
        attempts = {each: len(each.read().of["ran"]) for each in self.job_notes}
        ring_counts = {
            (notes, kind): len(notes.read().of[kind])
            for notes, kind in product(self.ring_notes, ring_checks.KINDS)
        }
        lacking = []

        async def has_progressed():
            lacking.clear()
            numbers = set()
            for notes, counts in zip(self.notes, began, strict=True):
                new = {kind: notes.read().of[kind][counts[kind] :] for kind in KINDS}
                owned = {number for number, *_ in new["owned"]}
                numbers |= owned
                done = {
                    "writes": len(new["written"]) >= STEP_WRITES,
                    "changes": len(new["seen"]) >= STEP_WRITES,
                    "lock": SHARED_LOCK in owned,
                    "partition": owned - {SHARED_LOCK},
                }
                lacking.extend(f"{notes.name}: {what}" for what in done if not done[what])
            for notes, count in attempts.items():
                done = job_checks.shared_work(notes.name, notes.read().of["ran"][count:])
                lacking.extend(f"{notes.name}: {what}" for what in done if not done[what])
            lacking.extend(f"partition {each}" for each in set(range(PARTITIONS)) - numbers)
            for (notes, kind), count in ring_counts.items():
                if len(notes.read().of[kind]) == count:
                    lacking.append(f"{notes.name}: {kind}")
            await ring_checks.keep_moving(self.client, OLD_RING_WORKER)
            return not lacking

        try:
            await self.until("the participants make no progress", has_progressed)
        except (Stuck, TimedOut) as problem:
            raise Stuck(f"{problem}; missing: {', '.join(lacking)}") from None

    async def until(self, otherwise, condition):
        """Wait until ``condition`` is true.  Raises TimedOut, or Stuck if a process has ended."""

        def checked():
            self.check_processes()
            return condition()

        await until(checked, otherwise, PATIENCE_SECONDS, interval=0.25)
        self.check_processes()

    def check_processes(self):
        for node in self.ended_nodes:
            raise Stuck(f"node {node.node_id} has ended:\n{node.output()}")
        for name, program in self.programs.items():
            if program.process.poll():
                raise Stuck(f"the participant {name} has ended:\n{program.output[-3000:]}")

    def figures(self):
        found = []
        for notes in self.notes:
            counts = {kind: len(notes.read().of[kind]) for kind in ("written", "seen", "failed")}
            found.append(
                "{name} client: {written} writes, {seen} changes, {failed} failed calls".format(
                    name=notes.name, **counts
                )
            )
        for notes in self.job_notes:
            timers, attempts = job_checks.timers_set([notes.read()]), notes.of["ran"]
            found.append(f"{notes.name}: {len(timers)} timers set, {len(attempts)} attempts run")
        for notes in self.ring_notes:
            writes = len(notes.read().of["stored"])
            found.append(
                f"{notes.name}: {writes} writes, {len(notes.of['received'])} vnodes received"
            )
        moves = Counter(
            "the lock" if number == SHARED_LOCK else "partitions"
            for number, before, after in checks.owners(self.notes).changes()
            if before.worker != after.worker
        )
        found += [f"{what} passed between the clients {moves[what]} times" for what in moves]
        logs = "".join(path.read_text() for path in self.directory.glob("node-*.log"))
        return [*found, f"{logs.count('snapshot installed')} snapshots were installed"]
