"""The fixture ``uring_node`` for pytest; see docs/guides/testing.md.

pytest imports this module in every project that has uring installed, so it imports nothing else.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from uring.testbed.node import UringNode

_NODE: pytest.StashKey[tuple[UringNode, ExitStack]] = pytest.StashKey()


@pytest.fixture
def uring_node(request: pytest.FixtureRequest) -> Iterator[UringNode]:
    """A node of uring without any keys, which each ``Client()`` uses during the test."""
    from uring.client.endpoint_override import redirected_to

    node = _node_of(request.node)
    with redirected_to(node.endpoint):  # an earlier fixture may have set the variables
        yield node


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None, object, None]:
    """Create the node before all fixtures, which would otherwise reach the real cluster."""
    if "uring_node" in getattr(item, "fixturenames", ()):
        _node_of(item)
    yield


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, object, None]:
    """Remove the node after all fixtures."""
    yield
    if _NODE in item.stash:
        _, cleanup = item.stash[_NODE]
        del item.stash[_NODE]
        cleanup.close()


def _node_of(item: pytest.Item) -> UringNode:
    from uring.testbed.node import fresh_node

    if _NODE not in item.stash:
        cleanup = ExitStack()
        item.stash[_NODE] = cleanup.enter_context(fresh_node()), cleanup
    return item.stash[_NODE][0]
