"""Partitions and items, with workers that speak the WebSocket protocol ``Work``."""

import json
from collections.abc import Iterator
from itertools import count
from typing import Any

from websockets.sync.client import connect

from bench.cluster import ClusterFailed
from bench.growth.trial import TTL, WAIT_SECONDS, Trial

_JOIN = 0
"""The ``rid`` of a worker's ``Join``."""


class Worker:
    def __init__(self, trial: Trial, **join: Any) -> None:
        address = f"ws://{trial.endpoints[0]}/uring"
        self._socket = trial.enter_context(connect(address, proxy=None, max_queue=None))
        self._rids = count(_JOIN + 1)
        self.send("Select", protocol="Work")
        self.send("Join", rid=_JOIN, lease=trial.inputs.randrange(2**52, 2**53), ttl=TTL, **join)

    def send(self, command: str, **fields: Any) -> None:
        self._socket.send(json.dumps({command: {"rid": next(self._rids), **fields}}))

    def receive(self, kind: str) -> Iterator[Any]:
        """Yield the messages of one kind, and skip the others."""
        while True:
            message = json.loads(self._socket.recv(WAIT_SECONDS))
            if message.get("code", 200) >= 300:
                raise ClusterFailed(f"a command has failed: {message}")
            if kind in message:
                yield message[kind]

    def take(self, kind: str, number: int) -> list[Any]:
        messages = self.receive(kind)
        return [next(messages) for _ in range(number)]

    def take_items(self, kind: str, field: str, number: int) -> None:
        messages = self.receive(kind)
        while number > 0:
            number -= len(next(messages)[field])

    def release(self, number: int) -> None:
        for stop in self.take("Stop", number):
            self.send("Stopped", join=_JOIN, partition=stop["partition"], token=stop["token"])


def work(trial: Trial) -> None:
    """The size is the number of partitions that change hands, and then of items."""
    size = trial.size
    with trial.measure("a worker starts all partitions"):
        first = Worker(trial, partitions="feeds", count=2 * size)
        first.take("Start", 2 * size)
    with trial.measure("a second worker takes half"):
        second = Worker(trial, partitions="feeds")
        first.release(size)
        second.take("Start", size)
    with trial.measure("the first worker leaves"):
        first.send("Leave", join=_JOIN)
        first.release(size)
        second.take("Start", size)
    names = trial.inputs.names(size)
    with trial.measure("adding items over REST"):
        for name in names:
            trial.post("/assignments/bots/add", {"item": name, "data": trial.inputs.value()})
    with trial.measure("a worker receives the items"):
        worker = Worker(trial, assignments="bots", count=4)
        worker.take_items("Items", "items", size)
    with trial.measure("removing them"):
        for name in names:
            trial.post("/assignments/bots/remove", {"item": name})
        worker.take_items("ItemChanges", "removed", size)
    trial.monitor()
