"""The fixture ``uring_node`` for pytest; see docs/RECIPES.md.

pytest imports this module in every project that has uring installed, so it imports nothing else.
Start with ``node.py``, the object that tests get.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from uring.pytest_plugin.node import Host, UringNode


@pytest.fixture(scope="session")
def _uring_host() -> Iterator[Host]:
    from uring.pytest_plugin.node import Host

    with Host() as host:
        yield host


@pytest.fixture
def uring_node(_uring_host: Host, monkeypatch: pytest.MonkeyPatch) -> Iterator[UringNode]:
    """A node of uring without any keys, which ``Client()`` also uses by default."""
    with _uring_host.node() as node:
        monkeypatch.setenv("URING_ENDPOINTS", node.endpoint)
        yield node
