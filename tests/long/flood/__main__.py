"""``tox -e long -- flood --minutes 10``: floods one node of three, and measures the others.

First the well-behaved use the cluster alone, then under the flood, through the nodes that are not
flooded.  Afterwards: no election, their 99th percentile within three times what it was, and the
resident memory of the flooded node back within ten percent of what it was, once the attackers are
gone, although all three keep some of what the well-behaved have written meanwhile.
"""

import resource
from pathlib import Path
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred, DeferredList
from twisted.internet.task import deferLater, react
from twisted.internet.utils import getProcessValue

from contrib import ROOT, Cluster, RaftClient, UringServer
from tests.long.flood.attackers import Attack
from tests.long.runner import Parser, Report, none_of
from tests.support.nodes import running_cluster
from tests.support.programs import python
from uring.errors import UringError

PAUSE_SECONDS = 0.05
"""Between two requests of one well-behaved client."""
CLIENTS = 4
"""Well-behaved ones at each node that is not flooded."""
QUIET_SECONDS = 30.0
REST_SECONDS = 100.0
"""After the flood, for idle connections to be closed."""
FACTOR_MAX = 3.0
GROWTH_MAX = 1.10


@define
class Flood:
    """One run."""

    reactor: Any
    cluster: Cluster
    minutes: float
    times: list[float] = field(factory=list)
    errors: list[str] = field(factory=list)

    async def use(self, clients: list[RaftClient], seconds: float) -> list[float]:
        """Let the well-behaved work; return what each request took, in seconds, sorted."""
        self.times = []
        end = self.reactor.seconds() + seconds
        work = [
            Deferred.fromCoroutine(self._work(RaftClient(_port(client)), number, end))
            for client in clients
            for number in range(CLIENTS)
        ]
        await DeferredList(work, consumeErrors=True)
        return sorted(self.times)

    async def _work(self, client: RaftClient, number: int, end: float) -> None:
        turn = 0
        while self.reactor.seconds() < end:
            began = self.reactor.seconds()
            turn += 1
            try:
                if turn % 2:
                    await client.put(f"good-{client.address}-{number}", str(turn))
                else:
                    await client.get(f"good-{client.address}-{number}")
            except UringError as error:
                self.errors.append(f"{type(error).__name__}: {error}")
            self.times.append(self.reactor.seconds() - began)
            await deferLater(self.reactor, PAUSE_SECONDS, lambda: None)
        await client.close()

    def attack(self, port: int, seconds: float) -> list[Deferred[int]]:
        """Start a process for each kind of attack, and return their ends."""
        # At normal priority, even their imports would take the CPUs from the measured nodes.
        words = ["-n19", *python("-m", "tests.long.flood.attackers", str(port), str(seconds))]
        variables = {"PYTHONPATH": f"{ROOT / 'src'}:{ROOT}", "PATH": "/usr/bin:/bin"}
        return [
            getProcessValue("nice", [*words, kind], variables, str(ROOT))
            for kind, _ in Attack.KINDS
        ]

    async def terms(self) -> list[tuple[int, int]]:
        """Return term and leader as every node sees them."""
        found = [await client.status() for client in self.cluster.clients]
        return [(each["term"], each["leader"]) for each in found]


def _port(client: RaftClient) -> int:
    return int(client.address.rpartition(":")[2])


def p99(times: list[float]) -> float:
    """Return the 99th percentile of sorted ``times``, in milliseconds."""
    return 1000 * times[int(len(times) * 0.99)] if times else float("nan")


def memory(servers: list[UringServer]) -> list[int]:
    """Return the resident bytes of each process."""
    pages = [Path(f"/proc/{each.pid()}/statm").read_text().split()[1] for each in servers]
    return [int(each) * resource.getpagesize() for each in pages]


async def measure(flood: Flood, target: str) -> list[tuple[str, bool]]:
    """Return the checks of other clients: alone, while a node is flooded, and afterwards."""
    cluster = flood.cluster
    await cluster.clients[0].put("flood", "v" * 100)
    await cluster.clients[0].put("flood-large", "v" * 500_000)
    ((_, leader), *_) = await flood.terms()
    leads = [client.node_id == leader for client in cluster.clients]
    victim = leads.index(target == "leader")
    port = _port(cluster.clients[victim])
    servers = [cluster.servers[victim], *(s for s in cluster.servers if s.port != port)]
    good = [client for n, client in enumerate(cluster.clients) if n != victim]
    quiet = p99(await flood.use(good, QUIET_SECONDS))
    before, held = await flood.terms(), memory(servers)  # of a node that knows no flood yet
    flood.errors.clear()
    attackers = flood.attack(port, flood.minutes * 60)
    flooded = p99(await flood.use(good, flood.minutes * 60))
    errors, peak = list(flood.errors), memory(servers)
    await DeferredList(attackers, consumeErrors=True)
    later = p99(await flood.use(good, REST_SECONDS))
    after, kept = await flood.terms(), memory(servers)
    print(f"p99 of others, ms: {quiet:.1f} before, {flooded:.1f} meanwhile, {later:.1f} after")
    for name, sizes in (("before", held), ("meanwhile", peak), ("after", kept)):
        print(f"memory {name}, MiB:", *(f"{each / (1 << 20):.1f}" for each in sizes))
    return [
        (f"no election: terms and leaders {before} before, {after} after", before == after),
        (f"p99 within {FACTOR_MAX:g} x", flooded <= FACTOR_MAX * quiet),
        ("memory of the flooded (first) node back within 10 %", kept[0] <= GROWTH_MAX * held[0]),
        none_of("errors of others", errors),
    ]


async def main(reactor: Any) -> None:
    parser = Parser(__doc__)
    parser.add_argument("-m", "--minutes", type=float, default=10.0, help="how long to flood")
    parser.add_argument("-t", "--target", choices=("follower", "leader"), default="follower")
    asked = parser.parse_args()
    with Report() as report, report.scenario(f"flood-{asked.target}") as directory:
        async with running_cluster(directory, 3) as cluster:
            report.check(await measure(Flood(reactor, cluster, asked.minutes), asked.target))


if __name__ == "__main__":
    react(main)
