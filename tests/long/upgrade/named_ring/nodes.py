"""Three nodes, each of which runs either a release or this checkout."""

from contextlib import contextmanager

from contrib.blocking_cluster import BlockingCluster
from contrib.cluster import free_ports
from tests.support.etcd import wait_until_healthy
from tests.support.nodes import Node
from tests.support.programs import killed
from tests.support.waiting import wait_until
from uring.cli.local_cluster import node as launcher
from uring.client.sync import Client, UringError


@contextmanager
def running_old_nodes(directory, python):
    """Yield the nodes of a healthy cluster, which run the release that ``python`` has."""
    (packages,) = python.parents[1].glob("lib/*/site-packages")
    cluster = BlockingCluster(directory, free_ports(3))
    nodes = [Node(each, None, ()) for each in cluster.nodes]
    for node in nodes:
        # By path, because a release may keep this module under another name.
        node.server.launcher = ("-P", launcher.__file__)
        node.server.environment = {"PYTHONPATH": str(packages)}
    with cluster:
        wait_until_healthy(nodes, f"see {directory}")
        yield nodes


def upgrade_node(node):
    """Restart a node with this checkout, and make it the leader."""
    with killed(node):
        node.server.environment = {}
    wait_until_healthy([node])
    with Client(node.address) as client:

        def leads():
            client.transfer(node.server.node_id)
            return node.is_leader()

        wait_until(leads, "the transfer of the leadership", ignoring=UringError, interval=0.2)
