"""Lets a ``FolderStorage`` find the worker that calls it.

A program's wrapper may forward only ``dump``, ``load`` and ``drop``, recode the pieces, and use
threads of its own.  Neither an attribute, a piece nor a context variable gets through that, so the
process keeps a list of its workers.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Protocol
from weakref import WeakValueDictionary

from uring.client.named_rings.orders.source import BackupSource

_links: WeakValueDictionary[int, StorageLink] = WeakValueDictionary()


class HeldRoot(Protocol):
    """See ``folders/replacement.py``."""

    def is_replaced(self) -> bool: ...

    def mark(self) -> str: ...

    def close(self) -> None: ...


class StorageLink:
    """The state that a worker shares with its storage."""

    def __init__(self, busy: Mapping[int, str], is_direct: bool) -> None:
        self.busy = busy
        """The name of the running method, for each vnode that has one."""
        self.is_direct = is_direct
        """Whether the worker can bind its storage, which a wrapper prevents."""
        self.last_steps: dict[int, dict[object, Callable[[], None]]] = {}
        """Blocking functions that must succeed before a loaded vnode counts as received."""
        self.check: Callable[[], None] = lambda: None
        """A blocking function that raises OSError while the storage is unusable."""
        self.check_size: Callable[[int], None] = lambda size: None
        """A blocking function that raises Conflict if the data is from a ring of another size."""
        self.record_join: Callable[[int, str], bool] = lambda size, instance: False
        """A blocking function that tries to store the ring's size and the directory's ID."""
        self.before_creating: Callable[[int], None] = lambda vnode: None
        """Called in any thread before the storage creates a vnode's folder."""
        self.root: str | None = None
        """The folder that has the storage's data, if that is known."""
        self.hold_root: Callable[[], HeldRoot | None] = lambda: None
        """A blocking function that opens that folder, to notice if it is replaced."""
        self.open_root: HeldRoot | None = None
        self.source: BackupSource | None = None
        self.unfinished_swaps: list[int] = []
        """The vnodes whose swap the storage could not finish before the worker's start."""

    @property
    def is_open(self) -> bool:
        return id(self) in _links

    def open(self) -> None:
        _links[id(self)] = self

    def close(self) -> None:
        _links.pop(id(self), None)
        if self.open_root is not None:
            self.open_root.close()
            self.open_root = None


def open_links() -> list[StorageLink]:
    # Unlike iterating, valuerefs() is safe while another thread adds a link.
    return [link for reference in _links.valuerefs() if (link := reference()) is not None]


def links_loading(vnode: int) -> list[StorageLink]:
    return [link for link in open_links() if link.busy.get(vnode) == "load"]
