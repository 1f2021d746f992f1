"""Clusters that the tests of one process use in turn, because starting a node takes a second.

Between two tests, the nodes are paused, and the reactor does not know their pipes: trial reports
everything that a test leaves in the reactor.
"""

from __future__ import annotations

import atexit
import os

from contrib import Cluster

_paused: dict[int, Cluster] = {}
"""The clusters that no test is using, by their number of members."""


def take(count: int) -> Cluster | None:
    """Resume and return the cluster with ``count`` members, if there is one."""
    cluster = _paused.pop(count, None)
    if cluster is not None:
        cluster.clients = [cluster.client_of(server) for server in cluster.servers]
        for server in cluster.servers:
            for pipe in server.transport.pipes.values():
                pipe.startReading()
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
        for pipe in server.transport.pipes.values():
            pipe.stopReading()
    _paused[len(cluster.servers)] = cluster


@atexit.register
def _kill_all() -> None:
    for cluster in _paused.values():
        for server in cluster.servers:
            if pid := server.pid():
                server.signal("KILL")
                os.waitpid(pid, 0)
