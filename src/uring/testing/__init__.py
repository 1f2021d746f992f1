"""Temporary nodes for the tests of programs that use uring or etcd.

:func:`fresh_node` runs a node in a subprocess, like pytest's ``uring_node`` fixture, but works with
any test framework.

Tests that run under Twisted's trial start the node in their own reactor::

    class MyTests(TestCase):
        async def setUp(self):
            self.node = await start_node()
            self.addCleanup(self.node.stop)

Blocking tests run the node in a background thread, for example in a pytest fixture::

    @pytest.fixture
    def etcd():
        with running_node() as node:
            yield node.etcd

Each node is a separate single-node cluster that starts out empty.  A ``Client()`` created without
endpoints connects to the most recently started node that is still running.

Start with ``node.py``, which defines the object that tests receive.
"""

from importlib import import_module
from typing import TYPE_CHECKING

__all__ = ["TestingNode", "UringNode", "fresh_node", "running_node", "start_node"]

if TYPE_CHECKING:
    from uring.testing.in_process import TestingNode, running_node, start_node
    from uring.testing.node import UringNode, fresh_node
else:

    def __getattr__(name: str) -> object:
        """Import lazily, so that pytest starts quickly in projects that do not use the fixtures."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        module = "node" if name in ("UringNode", "fresh_node") else "in_process"
        if module == "in_process":  # which cannot even be imported there
            from uring.utils.system.windows import refuse_windows

            refuse_windows("a test node")
        return getattr(import_module(f"{__name__}.{module}"), name)
