"""Lets workers share partitions under many faults at once, and looks for two owners at a time."""

import json
import os
import signal
from collections import Counter
from contextlib import suppress
from itertools import count
from random import Random
from typing import Any

from attrs import define, field
from twisted.internet.defer import CancelledError, Deferred

from contrib.relay import Network
from tests.long.partitions.journal import now
from tests.long.partitions.store import Store
from tests.long.partitions.worker import Options
from tests.long.partitions.workers import Workers
from tests.support.programs import children
from tests.support.waiting import TimedOut
from uring.client import Client
from uring.client.partitions import operator_actions
from uring.client.watches.followed_keys import FollowedKeys
from uring.errors import UringError

WORKERS, PARTITIONS = 20, 60
OPTIONS = Options([], "", PARTITIONS, 2.0, does_jobs=True, balance="load", sample_seconds=0.5)
"""Few workers would live long enough for a report at the ordinary interval."""
CLIENTS = 0
"""The sender that the relays assume for a connection that is not from a node."""
PAUSE_SECONDS, CUT_SECONDS = (0.5, 5.0), (0.2, 5.0)
KINDS = {"kill": 3, "kill the witness": 1, "pause": 5, "cut": 4, "block": 4, "set back": 2}
"""Faults of workers, and how frequent they are."""
PROGRESS_FAULTS = 500
LEADER_SECONDS = 8.0
"""The mean time between two kills of the leader."""


@define(eq=False)
class Faults:
    workers: Workers
    random: Random
    networks: dict[str, Network] = field(factory=dict, init=False)
    counts: Counter[str] = field(factory=Counter, init=False)
    moves: Counter[str] = field(factory=Counter, init=False)
    """The moves of partitions that the keepers have logged, by reason."""
    _names: Any = field(factory=lambda: (f"w{number}" for number in count()), init=False)

    async def start_worker(self) -> None:
        """Start a worker whose connections can be cut."""
        name, network = next(self._names), Network(self.workers.reactor)
        self.networks[name] = network
        nodes = self.workers.cluster.servers
        endpoints = [network.relay(node.node_id, node.port) for node in nodes]
        self.random.shuffle(endpoints)
        await self.workers.start(name, endpoints=endpoints, is_named=self.random.random() < 0.7)

    async def count_moves(self, client: Client) -> None:
        async with FollowedKeys(client._context, "partitions/jobs/keeper/moves") as changes:
            async for keys, _ in changes:
                for item in keys.values():
                    moves = json.loads(item.value)
                    newest = (each for each in moves if each["at"] == moves[0]["at"])
                    self.moves.update({each["reason"]: each["count"] for each in newest})

    async def steer(self, client: Client) -> None:
        """Drain workers and pause partitions for a while, one after the other."""
        while True:
            with suppress(UringError):
                found = await operator_actions.look(client, "jobs")
                worker = self.random.choice([each["name"] for each in found["workers"]] or [""])
                part = self.random.randrange(PARTITIONS)
                do, undo, body = self.random.choice(
                    [
                        ("drain", "undrain", {"worker": worker}),
                        ("pause", "resume", {"partitions": [part]}),
                    ]
                )
                await operator_actions.act(client, "jobs", do, body)
                await self.workers.sleep(self.random.uniform(0, 3))
                await operator_actions.act(client, "jobs", undo, body)
            await self.workers.sleep(self.random.uniform(0, 3))

    async def inject(self, number: int, rate: float) -> None:
        """Cause ``rate`` faults per second; each of them lasts for a while."""
        due = now()
        while self.counts.total() < number:
            due = max(due + self.random.expovariate(rate), now() - 1)
            await self.workers.sleep(max(0.0, due - now()))
            if not self.workers.pids:
                continue
            if self.random.random() < 1 / LEADER_SECONDS / rate:
                self._begin("kill the leader", self.workers.kill_leader(self.random.uniform(0, 1)))
            victim = self.random.choice([*self.workers.pids])
            (kind,) = self.random.choices(list(KINDS), list(KINDS.values()))
            self._begin(kind, self._fault(kind, victim))

    def _begin(self, kind: str, fault: Any) -> None:
        self.counts[kind] += 1
        if not self.counts.total() % PROGRESS_FAULTS:
            print(f"{self.counts.total()} faults; moves: {dict(self.moves)}", flush=True)
        Deferred.fromCoroutine(fault).addErrback(lambda failure: failure.printTraceback())

    async def _fault(self, kind: str, victim: str) -> None:
        match kind:
            case "kill":
                self.workers.kill(victim)
                await self.networks.pop(victim).stop()
                await self.workers.sleep(self.random.uniform(0, 1))
                await self.start_worker()
            case "kill the witness":
                with suppress(OSError):  # the worker or its witness has just ended
                    for child in children(self.workers.pids[victim]):
                        os.kill(child, signal.SIGKILL)
            case "pause":
                self.workers.signal(victim, signal.SIGSTOP)
                await self.workers.sleep(self.random.uniform(*PAUSE_SECONDS))
                self.workers.signal(victim, signal.SIGCONT)
            case "cut":
                nodes = {node.node_id for node in self.workers.cluster.servers}
                self.networks[victim].partition([{CLIENTS}, nodes])
                await self.workers.sleep(self.random.uniform(*CUT_SECONDS))
                if victim in self.networks:
                    self.networks[victim].heal()
            case "block":
                self.workers.signal(victim, signal.SIGUSR1)
            case "set back":
                self.workers.signal(victim, signal.SIGUSR2)


async def run(workers: Workers, asked: Any) -> Any:
    number, seed, rate = asked.faults, asked.seed, asked.rate
    faults, wrong = Faults(workers, Random(seed)), []
    store = Store(workers.directory)
    store.create()
    await workers.begin([])
    for _ in range(WORKERS):
        await faults.start_worker()
    await workers.until_served()
    began = now()
    async with Client(*workers.endpoints) as client:
        beside = [
            Deferred.fromCoroutine(each(client)) for each in (faults.count_moves, faults.steer)
        ]
        await faults.inject(number, rate)
        minutes = (now() - began) / 60
        for each in beside:
            each.addErrback(lambda failure: failure.trap(CancelledError)).cancel()
        await workers.sleep(max(*PAUSE_SECONDS, *CUT_SECONDS))
        try:
            await operator_actions.act(
                client, "jobs", "resume", {"partitions": [*range(PARTITIONS)]}
            )
            await workers.until_served()
        except (TimedOut, UringError) as error:
            wrong.append(str(error))
    wrong += [] if faults.moves["balance"] else ["no partition was moved for its load"]
    accepted, all_ = store.late_jobs(accepted=True), store.late_jobs(accepted=False)
    wrong += workers.journals.overlaps()
    wrong += [f"{accepted} jobs of former owners were accepted"] if accepted else []
    wrong += [] if all_ else ["no job was late, so that this run proves nothing about the fence"]
    figures = [
        f"{faults.counts.total()} faults in {minutes:.1f} minutes (seed {seed}): {faults.counts}",
        f"moves: {faults.moves}",
        f"{sum(map(len, workers.journals.tenures.values()))} owners, {len(wrong)} violations",
        f"{all_} jobs of former owners came late, {accepted} of them were accepted",
    ]
    for network in faults.networks.values():
        await network.stop()
    return figures, wrong
