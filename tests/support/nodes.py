"""Clusters of real nodes, which the launcher of ``uring up`` starts.

``running_nodes`` is for blocking code, and ``running_cluster`` for code in the reactor.
"""

from contextlib import asynccontextmanager, contextmanager

from contrib import Cluster
from contrib.blocking_cluster import BlockingCluster
from contrib.cluster import free_ports
from tests.support.etcd import HOST, Server, wait_until_healthy
from tests.support.waiting import WAIT_SECONDS, wait_until

FROM_REVISION_1 = "--no-initial-from-clock"
"""The node option for a test that expects certain revisions or lease IDs, as in a new etcd."""


class Node(Server):
    """``address`` is for uring's clients, and ``endpoint`` for etcd's."""

    def __init__(self, launched, tls, options):
        super().__init__(*free_ports(1), tls)
        self.server, self.start, self.kill = launched.server, launched.start, launched.kill
        self.address = self.server.address
        self.server.options = [*options, f"--etcd={self.endpoint}"]
        if tls:
            files = f"certKey={tls.server}:privateKey={tls.server.with_suffix('.key')}"
            self.server.options[-1:] = [
                f"--etcd=ssl:{self.port}:interface={HOST}:{files}",
                f"--client-ca={tls.authority}",
                "--insecure",  # --endpoint has no TLS
            ]

    @property
    def pid(self):
        return self.server.pid()


@contextmanager
def running_nodes(directory, count, *options, tls=None, logs=None):
    """Yield the nodes of a healthy cluster.  ``logs`` is another folder for their output."""
    cluster = BlockingCluster(directory, free_ports(count))
    nodes = [Node(each, tls, options) for each in cluster.nodes]
    for node in nodes if logs else ():
        node.server.log_file = logs / node.server.log_file.name
    with cluster:
        wait_until_healthy(nodes, f"see {directory}")
        yield nodes


def leader_of(nodes):
    """Wait until one of the nodes leads, and return it."""
    return wait_until(lambda: next(filter(Node.is_leader, nodes), None), "an election")


async def form(cluster):
    """Start the nodes of a :class:`Cluster`, make them members, and return it."""
    await cluster.start(WAIT_SECONDS)
    await cluster.join(WAIT_SECONDS)
    return cluster


@asynccontextmanager
async def running_cluster(directory, count, *options):
    cluster = Cluster.on_free_ports(count, directory, options=options)
    try:
        yield await form(cluster)
    finally:
        await cluster.stop()
