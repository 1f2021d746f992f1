"""Base classes that start an engine, on a node or on etcd."""

from twisted.trial.unittest import TestCase

from tests.core.engine.contract import turn
from tests.support.etcd import shared_etcd
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import SYSTEM
from uring.etcd_engine.address import parse
from uring.etcd_engine.engine import EtcdEngine
from uring.testing import TestingNode, start_node


class NodeTestCase(TestCase):
    async def start_node(self) -> TestingNode:
        """Start a node, and wait until it has stored its own address, which is a change, too."""
        node = await start_node()
        self.addCleanup(node.stop)
        while not (await read(node.engine, Range(SYSTEM, after(SYSTEM))))[0].items:
            await turn()
        return node


class EtcdTestCase(TestCase):
    """All tests use the same etcd, each with a prefix of its own."""

    def setUp(self) -> None:
        self.servers = [shared_etcd()]

    @property
    def address(self) -> str:
        hosts = ",".join(server.endpoint for server in self.servers)
        return f"etcd://{hosts}/{self._testMethodName}"

    async def start_engine(self, address: str = "") -> EtcdEngine:
        engine = make_engine(address or self.address)
        self.addCleanup(engine.stop)
        engine.start()
        await engine.catch_up()
        return engine


def make_engine(address: str) -> EtcdEngine:
    from twisted.internet import reactor

    return EtcdEngine.connect(parse(address), reactor)
