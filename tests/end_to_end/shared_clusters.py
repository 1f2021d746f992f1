"""Clusters that the tests of one process use in turn.  Between two tests, the nodes are paused."""

from contrib import Cluster
from tests.support.parking import park, unpark

_paused: dict[int, Cluster] = {}
"""The clusters that no test is using, by their number of members."""


def take(count: int) -> Cluster | None:
    """Resume and return the cluster with ``count`` members, if there is one."""
    cluster = _paused.pop(count, None)
    if cluster is not None:
        cluster.clients = [cluster.client_of(server) for server in cluster.servers]
        for server in cluster.servers:
            unpark(server.transport)
            server.signal("CONT")
    return cluster


async def give_back(cluster: Cluster) -> None:
    """Keep a cluster for the next test, unless one of its nodes has ended."""
    if not all(server.running for server in cluster.servers):
        await cluster.stop()
        return
    for client in cluster.clients:
        await client.close()
    for server in cluster.servers:
        server.signal("STOP")
        park(server.transport)
    _paused[len(cluster.servers)] = cluster
