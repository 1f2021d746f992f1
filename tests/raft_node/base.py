"""A base class for tests of single nodes in harnesses."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.support.node_harness import NodeHarness, make_harness


class NodeTestCase(SynchronousTestCase):
    """Makes nodes that are closed after the test."""

    def harness(self, **options: Any) -> NodeHarness:
        harness = make_harness(self.mktemp(), **options)
        self.addCleanup(harness.close)
        return harness

    def leader(self, **options: Any) -> NodeHarness:
        harness = self.harness(**options)
        harness.settle()
        self.assertEqual(harness.node.engine.status()["role"], "Leader")
        return harness
