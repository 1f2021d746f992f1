"""A base for ``for_all_classes`` that keeps the data in etcd instead of a node."""

from tests.client.all_classes.base import BlockingTestCase
from tests.selection import slow
from tests.support.etcd import shared_etcd


@slow
class OnEtcd(BlockingTestCase):
    async def start_node(self):
        server = shared_etcd()
        return f"etcd://{server.endpoint}/{type(self).__name__}/{self._testMethodName}"

    def prepare(self):
        self.client = self.new_client()
