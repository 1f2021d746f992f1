"""Python, JavaScript and command workers share partitions and items, under several faults at once.

An owner whose token is lower than its predecessor's shows as an overlap.
"""

from collections import Counter
from itertools import count
from random import Random

from twisted.internet.defer import Deferred, gatherResults

from contrib.cluster import free_ports
from tests.long.partitions.journal import now
from tests.long.partitions.worker import Options
from tests.long.work import recipes
from tests.long.work.journals import SetJournals
from tests.long.work.rest import Rest
from tests.long.work.worker import checkpoint_prefix
from tests.support.etcd import HOST, running_etcd
from tests.support.older_release import older_source
from tests.support.programs import Program, is_alive, paused, python
from tests.support.waiting import TimedOut, until
from uring.client import Client

SETS = "jobs", "assignments:bots"
KINDS = {
    "py": ("asyncio", SETS),
    "js": ("javascript", SETS),
    "cp": ("command", SETS[:1]),
    "ci": ("command", SETS[1:]),
}
"""Each kind of worker and its sets, by the first letters of its name."""
WORKERS, PARTITIONS, TTL = 8, 16, 2.0
OPTIONS = Options(
    [],
    "",
    PARTITIONS,
    TTL,
    argument=" ".join(SETS),
    does_jobs=True,
    program=f"{__package__}.worker",
)
ITEMS, CHANGING = range(48), range(24)
LANES = 2
"""How many faults of workers can happen at the same time."""
LEADER_SECONDS = 4.0
"""The mean time between two faults of a node."""


class Run:
    def __init__(self, workers, asked, addresses, new_addresses):
        self._workers, self._addresses = workers, addresses
        self._seed, self._ttl = asked.seed, asked.ttl or TTL
        self._random, self._numbers = Random(asked.seed), count(1)
        self.rest = Rest(workers.reactor, new_addresses)
        self._journals = [SetJournals(workers.directory, name) for name in SETS]
        self._faults, self._changes = Counter(), Counter()
        self._undisturbed, self._items, self._wrong = [], set(), []

    async def check(self, number, *node_faults):
        """Inject ``number`` faults, and return figures and violations."""
        for item in ITEMS:
            await self._add(item)
        for place in range(WORKERS):
            await self._start([*KINDS][place % len(KINDS)])
        await self._until_served()
        stored = {name: [] for name in SETS}
        watching = Deferred.fromCoroutine(self._watch_checkpoints(stored))
        began = now()
        lanes = [self._disturb_worker] * LANES + [lambda: self._disturb_node(node_faults)]

        async def repeat(step):
            while self._faults.total() < number:
                await step()

        steps = [*lanes, self._change_item]
        await gatherResults([Deferred.fromCoroutine(repeat(it)) for it in steps], True)
        ended = now()
        try:
            await self._until_served()
        except TimedOut as error:
            self._wrong.append(f"{error}: {await self.rest.ok('GET', '/partitions')}")
        if watching.called:
            self._wrong.append(f"the watch of the checkpoints has ended: {watching.result}")
        watching.addErrback(lambda failure: None).cancel()
        figures = [
            f"{self._faults.total()} faults in {ended - began:.0f} s (seed {self._seed}): "
            f"{dict(sorted(self._faults.items()))}",
            f"items: {dict(self._changes)}; all was served {now() - ended:.1f} s after the faults",
        ]
        for each, changing in zip(self._journals, ((), CHANGING), strict=True):
            found = [*each.violations(), *each.lost_checkpoints(changing)]
            found += each.late_checkpoints(stored[each.name])
            outcomes = each.outcomes()
            savers = [it for it, (_, sets) in KINDS.items() if each.name in sets]
            found += [f"no checkpoint: {it}" for it in savers if not outcomes[f"{it} saved"]]
            self._wrong += [f"{each.name}: {it}" for it in found]
            figures.append(f"checkpoints of {each.name}: {dict(sorted(outcomes.items()))}")
        return figures, self._wrong

    async def _watch_checkpoints(self, stored):
        sets = {checkpoint_prefix(name, PARTITIONS): name for name in SETS}
        async with Client(*self._addresses) as client, client.watch(prefix="checkpoints/") as watch:
            async for change in watch:
                prefix, number = change.key.rsplit("/", 1)
                stored[sets[f"{prefix}/"]].append((int(number), int(change.value), change.revision))

    def _note_absence(self, name, began):
        for each in self._journals:
            each.absences[f"{name}-0"].append((began - self._ttl / 2, now() + self._ttl))

    async def _until_served(self):
        """Wait until there is work on all partitions and items, and on no removed item."""

        async def is_served():
            since = now()
            await self._workers.sleep(0.5)
            served = []
            for each in self._journals:
                each.read()
                served.append({number for number, it in each.owners.items() if it.end > since})
            return served == [set(range(PARTITIONS)), self._items]

        await until(is_served, "work on all partitions and items")

    async def _add(self, item):
        await self.rest.ok("POST", "/assignments/bots/add", item=str(item), data=now())
        self._items.add(item)

    async def _change_item(self):
        item = self._random.choice(CHANGING)
        kind = self._random.choice(["changed", "removed"]) if item in self._items else "added"
        self._changes[kind] += 1
        if kind == "removed":
            await self.rest.insist("POST", "/assignments/bots/remove", item=str(item))
            self._items.remove(item)
        else:
            await self._add(item)
        await self._workers.sleep(self._random.uniform(0, 0.3))

    async def _start(self, language):
        """Each process has a new name, so that the keeper puts none on probation."""
        name = f"{language}{next(self._numbers)}"
        kind, own_sets = KINDS[language]
        endpoints = self._random.sample(self._addresses, len(self._addresses))
        options = {"kind": kind, "argument": " ".join(own_sets), "ttl": self._ttl}
        await self._workers.start(name, endpoints=endpoints, **options)

        async def has_joined():
            sets = await self.rest.ok("GET", "/partitions")
            names = [it["name"] for each in sets for it in each["workers"]]
            return names.count(f"{name}-0") == len(own_sets)

        await until(has_joined, f"{name} joins", interval=0.2)
        self._undisturbed.append(name)

    async def _disturb_node(self, faults):
        await self._workers.sleep(self._random.uniform(0, 2 * LEADER_SECONDS))
        fault = self._random.choice(faults)
        self._faults[fault.__name__] += 1
        await fault()

    async def _disturb_worker(self):
        workers, random = self._workers, self._random
        name = self._undisturbed.pop(random.randrange(len(self._undisturbed)))
        kind = random.choice(["kill", "stop", "short pause", "long pause", "drain"])
        self._faults[f"{name[:2]} {kind}"] += 1
        if not is_alive(workers.pids[name]):
            self._wrong.append(f"{name} has exited by itself")
            kind = "kill"
        began = now()
        match kind:
            case "kill":
                workers.kill(name)
                self._note_absence(name, began)
            case "stop":
                await workers.stop(name)
            case "short pause" | "long pause":
                shares = (0.1, 0.6) if kind == "short pause" else (1.1, 1.8)
                with paused(workers.pids[name]):
                    await workers.sleep(self._ttl * random.uniform(*shares))
                self._note_absence(name, began)
            case "drain":
                for action in ("drain", "undrain"):
                    for each in KINDS[name[:2]][1]:
                        path = f"/partitions/{each}/{action}"
                        await self.rest.insist("POST", path, worker=f"{name}-0")
                    await workers.sleep(random.uniform(0, 1))
        if name in workers.pids:
            self._undisturbed.append(name)
        else:
            await self._start(name[:2])
        await workers.sleep(random.uniform(0, 0.5))


async def _with_leader_faults(workers, asked, number, new_addresses):
    await workers.begin([])
    run = Run(workers, asked, workers.endpoints, new_addresses)
    leaders = Counter()

    async def kill_leader():
        leaders[(await workers.leader()).node_id] += 1
        await workers.kill_leader(0.5)
        for address in workers.endpoints:
            await Rest(workers.reactor, [address]).insist("GET", "/kv/any")

    async def transfer_leadership():
        leader = (await workers.leader()).node_id
        leaders[leader] += 1
        await run.rest.insist("POST", f"/leader/{leader % 3 + 1}")

    figures, wrong = await run.check(number, kill_leader, transfer_leadership)
    return [*figures, f"leaders before a fault, by node: {dict(leaders)}"], wrong


async def on_nodes(workers, asked):
    return await _with_leader_faults(workers, asked, asked.faults, workers.endpoints)


async def beside_older_nodes(workers, asked):
    """The first leader is an older node."""
    for node in workers.cluster.servers[:2]:
        node.environment = {"PYTHONPATH": older_source()}
    return await _with_leader_faults(workers, asked, asked.faults // 10, workers.endpoints[2:])


async def on_etcd(workers, asked):
    addresses = [f"{HOST}:{port}" for port in free_ports(2)]
    with running_etcd(workers.directory / "etcd", 1) as (member,):
        url = f"etcd://{member.endpoint}/work"
        first, second = (
            Program(
                python("-m", "twisted", "uring", f"--engine={url}", f"--endpoint={address}"),
                workers.directory / f"node-{place}.log",
            )
            for place, address in enumerate(addresses)
        )

        async def kill_node():
            first.kill()
            first.start()
            await Rest(workers.reactor, addresses[:1]).insist("GET", "/kv/any")

        with first, second:
            for address in addresses:
                await Rest(workers.reactor, [address]).insist("GET", "/kv/any")
            run = Run(workers, asked, addresses, addresses)
            wrong = [each async for each in recipes.try_routes(run.rest, url)]
            figures, violations = await run.check(asked.faults // 10, kill_node)
    return figures, wrong + violations
