"""Temporary nodes for the tests of programs that use uring or etcd.

:func:`fresh_node` gives any test what pytest's ``uring_node`` fixture does, in a subprocess.

Tests that run under Twisted's trial start the node in their own reactor::

    class MyTests(TestCase):
        async def setUp(self):
            self.node = await start_node()
            self.addCleanup(self.node.stop)

Other tests run the node in a background thread, for example in a pytest fixture::

    @pytest.fixture
    def etcd():
        with running_node() as node:
            yield node.etcd

Each node is a separate single-node cluster that starts out empty.  A ``Client()`` created without
endpoints connects to the most recently started node that is still running.
"""

from uring.testbed.in_process import TestingNode, running_node, start_node
from uring.testbed.node import UringNode, fresh_node

__all__ = ["TestingNode", "UringNode", "fresh_node", "running_node", "start_node"]
