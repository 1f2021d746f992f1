"""The contract of engines, with our own node, with etcd, and with the port for etcd's clients."""

from tests.core.engine.base import EtcdTestCase, NodeTestCase, make_engine
from tests.core.engine.contract import EngineContract


class NodeTests(EngineContract, NodeTestCase):
    async def setUp(self) -> None:  # type: ignore[override]
        self.engine = (await self.start_node()).engine


class EtcdTests(EngineContract, EtcdTestCase):
    async def setUp(self) -> None:  # type: ignore[override]
        super().setUp()
        self.engine = await self.start_engine()


class EtcdPortTests(EngineContract, NodeTestCase):
    async def setUp(self) -> None:  # type: ignore[override]
        node = await self.start_node()
        engine = make_engine(f"etcd://{node.etcd}")
        self.addCleanup(engine.stop)
        engine.start()
        await engine.catch_up()
        self.engine = engine
