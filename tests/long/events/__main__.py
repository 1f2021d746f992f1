"""The workers of examples/events count events exactly while they are killed, paused and redeployed.

    tox -e long -- events workers --events 5000 --rounds 1

A fourth worker joins on the way.  Each redeployment must close a vnode for less than a second
beyond the program's own start, so the run needs an idle machine.

In the scenario ``nodes``, all three nodes are also replaced by new ones at other addresses.  Only a
redeployed worker is given those, so the others must follow the members.
"""

import time
from collections import Counter
from contextlib import ExitStack
from random import Random

from contrib.blocking_cluster import BlockingCluster
from contrib.cluster import free_ports
from tests.long.events.feed import KEYS, SOURCES, Feed
from tests.long.events.workers import Worker
from tests.long.runner import Parser, Report, none_of, spread
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.sync import Client
from uring.errors import UringError

CLOSED_SECONDS_MAX = 1.0


class Site(ExitStack):
    def __init__(self, directory, seed):
        super().__init__()
        self.directory = directory
        self.random = Random(seed)
        self.workers, self.redeployments = [], []

    def start(self):
        self.cluster = self.enter_context(BlockingCluster(self.directory, free_ports(3)))
        self._connect()
        self.feed = self.enter_context(Feed(self.random))
        self.client.ring("sums").create(16)
        for source in SOURCES:
            self.client.assignments("sources").add(source, {"url": self.feed.url(source)})
        for _ in range(3):
            self.add_worker()

    def _connect(self):
        self.endpoints = self.cluster.endpoints[-3:]
        self.client = self.enter_context(Client(*self.endpoints, timeout=WAIT_SECONDS))

    def replace_node(self):
        """Replace the oldest member."""
        old = self.cluster.nodes[-3]
        new = self.cluster.add_node(*free_ports(1))
        new.start()
        count = len(self.cluster.nodes)

        def add():
            self.client.add_member(count, new.server.address)
            return True

        wait_until(add, f"node {count}", ignoring=UringError)
        self._connect()
        self.client.remove_member(count - 3)
        old.kill()

    def add_worker(self):
        name = f"worker-{len(self.workers)}"
        worker = self.enter_context(Worker(self.directory, name, self.endpoints))
        self.workers.append(worker)
        wait_until(lambda: f"{name} has joined" in worker.output, f"the start of {name}")
        if not self.client.ring("sums").wait(WAIT_SECONDS):
            raise TimeoutError(f"{name} has not received its vnodes")

    def kill_worker(self):
        """Kill a worker whose restart can find the cluster."""
        informed = [each for each in self.workers if set(each.endpoints) & set(self.endpoints)]
        self.random.choice(informed).crash()

    def pause_worker(self):
        self.random.choice(self.workers).pause()

    def redeploy_worker(self):
        worker = self.random.choice(self.workers)
        worker.set_endpoints(self.endpoints)
        ring = self.client.ring("sums")
        key = next(key for key in KEYS if getattr(ring.owner(key), "name", None) == worker.name)
        self.redeployments.append(worker.redeploy(key))

    def disturb(self, fault, events):
        """Cause a fault while the workers are busy with new events, and wait for the recovery."""
        reads = len(self.feed.reads)
        self.feed.publish(events)
        wait_until(lambda: len(self.feed.reads) >= reads + len(SOURCES), "the first batches")
        began = time.monotonic()
        fault()
        wait_until(self.has_caught_up, f"the checkpoints after {fault.__name__}", interval=0.2)
        if not self.client.ring("sums").wait(WAIT_SECONDS):
            raise TimeoutError(f"the ring has not recovered from {fault.__name__}")
        print(f"{fault.__name__}: caught up after {time.monotonic() - began:.1f} s", flush=True)

    def has_caught_up(self):
        if exited := [each.name for each in self.workers if each.has_exited]:
            raise RuntimeError(f"these workers have exited: {exited}")
        stored = {each.key: int(each.value) for each in self.client.keys("checkpoints/")}
        published = self.feed.events.items()
        return all(stored.get(f"checkpoints/{name}", 0) == len(it) for name, it in published)


def worker_faults(site, rounds):
    each_round = [site.redeploy_worker, site.kill_worker, site.redeploy_worker, site.pause_worker]
    faults = each_round * rounds
    faults.insert(len(faults) // 2, site.add_worker)
    return faults


def node_faults(site, rounds):
    replacements = [site.replace_node] * 3
    afterwards = [site.pause_worker, site.redeploy_worker, site.kill_worker]
    return [*worker_faults(site, rounds), *replacements, *afterwards]


SCENARIOS = {"workers": worker_faults, "nodes": node_faults}


def checks(site, faults, events):
    feed = site.feed
    for left in range(len(faults), 0, -1):
        site.disturb(faults[-left], (events - feed.count) // left)
    read_sum = site.workers[0].read_sum
    sums = wait_until(lambda: {key: read_sum(key) for key in KEYS}, "the sums", ignoring=OSError)
    wrong = [(key, found, feed.sums[key]) for key, found in sums.items() if found != feed.sums[key]]
    yield none_of(f"wrong sums after {feed.count} events", wrong)
    replayed = sum(feed.reads) - feed.count
    yield f"{replayed} events were read again", replayed > 0
    extra = [each.closed - each.start for each in site.redeployments]
    print(f"faults: {dict(Counter(fault.__name__ for fault in faults))}")
    print(f"a redeployment closes a vnode for {spread(each.closed for each in site.redeployments)}")
    yield f"beyond the program's start, that is {spread(extra)}", max(extra) < CLOSED_SECONDS_MAX


if __name__ == "__main__":
    parser = Parser(__doc__, SCENARIOS)
    parser.add_argument("--events", type=int, default=20_000, help="[20000]")
    parser.add_argument("--rounds", type=int, default=3, help="of four faults each [3]")
    parser.add_argument("--seed", type=int, default=0, help="[0]")
    asked = parser.parse_args()
    with Report() as report:
        for name in asked.scenarios:
            with report.scenario(name) as directory, Site(directory, asked.seed) as site:
                site.start()
                report.check(checks(site, SCENARIOS[name](site, asked.rounds), asked.events))
