"""A cluster behind relays, and its clients.  All of this is used outside the reactor's thread."""

import math
import time
from concurrent.futures import ThreadPoolExecutor

from twisted.internet import reactor

from contrib import Cluster
from contrib.relay import Network
from tests.client.all_classes.flavours import Asyncio, Sync, Twisted
from tests.long import runner
from tests.long.failover.links import Link
from tests.support.nodes import form
from tests.support.waiting import wait_until
from uring.errors import UringError

KINDS = ("blocking", "asyncio", "Twisted", "REST")
"""REST is the blocking client behind a proxy without WebSockets."""
PATIENCE = 20.0
_FLAVOURS = {"asyncio": Asyncio(), "Twisted": Twisted()}
in_reactor = _FLAVOURS["Twisted"].call


class User:
    """A client with default options, whose methods block."""

    def __init__(self, kind, endpoints, **options):
        self.kind, self.flavour = kind, _FLAVOURS.get(kind, Sync())
        self.client = self.flavour.client(*endpoints, **options)

    @property
    def moves(self):
        """How often the client has given up a node or a connection."""
        core = self.client._wrapped if self.kind in _FLAVOURS else self.client._core
        return core._context.transport.moves

    def watch(self, prefix):
        watch = self.client.watch(prefix=prefix)
        watch.start()
        recovered(lambda: watch.is_connected)
        return watch

    def hold(self, name, ttl):
        lock = self.client.lock(name, ttl=ttl, witness=False)
        lock.acquire()
        return lock


def recovered(condition):
    """Wait for a condition whose requests may fail during a failover."""
    return wait_until(condition, seconds=PATIENCE, ignoring=UringError)


class Report(runner.Report):
    def row(self, what, figures, target):
        """Print the figure of each kind of client, none of which may exceed the target."""
        shown = "  ".join(f"{kind} {round(each, 2):g}" for kind, each in figures.items())
        text = f"{what:30} target {round(target, 2):<4g} {shown}"
        self.check([(text, max(figures.values()) <= target)])


class RelayedCluster:
    """Nodes with default options.  They are numbered from 0."""

    _started = []

    @classmethod
    def kill_all(cls):
        """Kill the nodes of all clusters; this is called in the reactor's thread."""
        for server in cls._started:
            if server.running:
                server.signal("KILL")

    def __init__(self, size, directory):
        self.size, self._directory, self._users = size, directory, []
        self.threads = ThreadPoolExecutor(100)

    def __enter__(self):
        try:
            in_reactor(self._start)
        except BaseException:
            self.__exit__()
            raise
        return self

    async def _start(self):
        self._network = Network(reactor)
        self._cluster = Cluster.on_free_ports(self.size, self._directory, reactor=reactor)
        self.servers = self._cluster.servers
        self._started.extend(self.servers)
        for server in self.servers:
            server.advertise = self._network.relay(server.node_id, server.port)
        for server in self.servers:
            server.peers = [each.advertise for each in self.servers if each is not server]
        self._links = [Link(server.port) for server in self.servers]
        self._proxies = [Link(server.port, has_websockets=False) for server in self.servers]
        await form(self._cluster)

    def __exit__(self, *raised):
        self.threads.shutdown(wait=False)
        self.close_users()
        for server in self.servers:
            if server.running:
                in_reactor(server.die)
        in_reactor(self._cluster.stop)
        in_reactor(self._network.stop)

    # -- clients ---------------------------------------------------------------------------------

    def endpoints(self, first, kind="blocking"):
        """Return the endpoints of all nodes, beginning with the nodes ``first``."""
        links = self._proxies if kind == "REST" else self._links
        return [links[node].endpoint for node in dict.fromkeys([*first, *range(self.size)])]

    def user(self, kind, endpoints, **options):
        self._users.append(user := User(kind, endpoints, **options))
        return user

    def close_users(self):
        users, self._users = self._users, []
        for user in users:
            user.client.close()

    def timed(self, work):
        """Begin ``work`` in a thread; return the future of the time of its end."""

        def run():
            try:
                work()
            except (UringError, TimeoutError) as error:
                print(f"  {error!r}")
                return math.inf
            return time.monotonic()

        return self.threads.submit(run)

    # -- faults ----------------------------------------------------------------------------------

    def roles(self):
        """Wait until all nodes vote and serve; return the leader and the followers."""

        def leader():
            found = [in_reactor(client.status) for client in self._cluster.clients]
            voters = [sum(member["voter"] for member in each["members"]) for each in found]
            is_whole = min(voters) == self.size and not any(each["unavailable"] for each in found)
            return is_whole and len({each["leader"] for each in found}) == 1 and found[0]["leader"]

        leader_id = recovered(leader)
        ids = [server.node_id for server in self.servers]
        return ids.index(leader_id), [node for node, each in enumerate(ids) if each != leader_id]

    def pause(self, nodes):
        for node in nodes:
            in_reactor(self.servers[node].signal, "STOP")

    def cut_off(self, nodes):
        """Drop all data between each of these nodes and the other nodes."""
        alone = [{self.servers[node].node_id} for node in nodes]
        rest = {server.node_id for server in self.servers}.difference(*alone)
        in_reactor(lambda: self._network.partition([rest, *alone]))

    def drop(self, nodes):
        """Drop all data of these nodes, also that of their clients."""
        self.cut_off(nodes)
        for node in nodes:
            self._links[node].is_silent = self._proxies[node].is_silent = True

    def heal(self):
        def heal():
            self._network.heal()
            for link in (*self._links, *self._proxies):
                link.heal()
            for server in self.servers:
                server.signal("CONT")

        in_reactor(heal)
