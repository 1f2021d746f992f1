"""The pytest plugin that provides the ``uring_node`` fixture; see docs/guides/testing.md.

pytest loads this module in every project that has uring installed, so the rest of uring is imported
lazily.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from uring.testing.node import UringNode

_NODE: pytest.StashKey[tuple[UringNode, ExitStack]] = pytest.StashKey()


@pytest.fixture
def uring_node(request: pytest.FixtureRequest) -> Iterator[UringNode]:
    """An empty uring node.  During the test, every ``Client()`` without endpoints uses it."""
    from uring.client.endpoint_override import redirected_to

    node = _node_of(request.node)
    # Point clients at the test node again, because a fixture that ran earlier may have overwritten
    # uring's environment variables.
    with redirected_to(node.endpoint):
        yield node


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None, object]:
    """Start the test node before any fixture runs, so that fixtures cannot reach a real cluster."""
    if "uring_node" in getattr(item, "fixturenames", ()):
        _node_of(item)
    yield


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, object]:
    """Remove the node after all fixtures have been torn down."""
    yield
    if _NODE in item.stash:
        _, cleanup = item.stash[_NODE]
        del item.stash[_NODE]
        cleanup.close()


def _node_of(item: pytest.Item) -> UringNode:
    from uring.testing.node import fresh_node

    if _NODE not in item.stash:
        cleanup = ExitStack()
        item.stash[_NODE] = cleanup.enter_context(fresh_node()), cleanup
    return item.stash[_NODE][0]
