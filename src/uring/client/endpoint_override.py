"""Redirects a program's clients to the test node, instead of their usual cluster.

Child processes find the test node through two environment variables.  URING_ENDPOINTS holds its
address, and URING_TESTING says that this address overrides the endpoints in the program's settings.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Protocol
from weakref import WeakSet

from uring.client.configuration import TESTING_VARIABLE

_ENDPOINTS = "URING_ENDPOINTS"


class Follower(Protocol):
    def reconfigure(self) -> None: ...


followers: WeakSet[Follower] = WeakSet()
"""The contexts of all clients that switch to the test node when one is running."""


class _Redirection:
    def __init__(self, endpoint: str) -> None:
        self.endpoint = endpoint
        self.replaced = _variables()


_active: list[_Redirection] = []
"""The open ``redirected_to`` blocks, oldest first.  The newest block is in effect."""


@contextmanager
def redirected_to(endpoint: str) -> Iterator[None]:
    """Redirect clients to ``endpoint`` inside the block.  Blocks can exit in any order."""
    own = _Redirection(endpoint)
    before = _present_endpoint()
    _active.append(own)
    try:
        _switch({_ENDPOINTS: endpoint, TESTING_VARIABLE: "1"}, before != endpoint)
        yield
    finally:
        place = _active.index(own)
        del _active[place]
        if place < len(_active):
            _active[place].replaced = own.replaced
        else:
            # If other code, such as a fixture, has changed the variable, let that code restore it.
            if os.environ.get(_ENDPOINTS) != endpoint:
                del own.replaced[_ENDPOINTS]
            _switch(own.replaced, _present_endpoint() != endpoint)


def is_active() -> bool:
    return bool(_active)


def _variables() -> dict[str, str | None]:
    return {name: os.environ.get(name) for name in (_ENDPOINTS, TESTING_VARIABLE)}


def _present_endpoint() -> str | None:
    return _active[-1].endpoint if _active else None


def _switch(variables: Mapping[str, str | None], has_changed: bool = True) -> None:
    """Set the environment variables, and reconfigure the clients if ``has_changed`` is True."""
    from multiprocessing import current_process

    for name, value in variables.items():
        if value is None:
            os.environ.pop(name, None)
        else:
            os.environ[name] = value
    # The multiprocessing module copies this dictionary into each new child process.
    inherited = getattr(current_process(), "_config", {})
    inherited[__name__] = _ForkServerUpdate()
    for each in list(followers) if has_changed else ():
        each.reconfigure()


class _ForkServerUpdate:
    """When unpickled in a multiprocessing child, points that child at the current test node.

    Without this, a child of a fork server would see the environment variables as they were when the
    fork server started.
    """

    def __reduce__(self) -> tuple[Any, ...]:
        return _switch, (_variables(),)
