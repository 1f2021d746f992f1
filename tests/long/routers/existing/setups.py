"""Other clusters than three current nodes, and another installation than this checkout."""

from contextlib import contextmanager

from contrib.blocking_cluster import BlockingCluster
from contrib.cluster import free_ports
from tests.client_wheel.installation import installed, pip
from tests.support.etcd import running_etcd
from tests.support.nodes import running_nodes
from tests.support.older_release import older_source


def one_node(directory):
    return running_nodes(directory, 1)


@contextmanager
def etcd(directory):
    with running_etcd(directory / "etcd", 1) as (member,):
        member.address = f"etcd://{member.endpoint}"
        yield [member]


@contextmanager
def older_nodes(directory):
    source = older_source()
    cluster = BlockingCluster(directory, free_ports(3))
    servers = [each.server for each in cluster.nodes]
    for server in servers:
        server.environment = {"PYTHONPATH": source}
    with cluster:
        yield servers


def with_only_the_client(scenario):
    """Return a scenario whose workers have only uring-client, uvicorn and its WebSockets."""

    def run(site):
        pip("--python", installed(), "install", "uvicorn", "websockets")
        return scenario(site, python=installed(), PYTHONPATH="")

    return run
