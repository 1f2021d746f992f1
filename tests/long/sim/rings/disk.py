"""A worker's disk: its directory, its data, and where the data without a state has come from."""

from collections import defaultdict
from contextlib import suppress
from copy import deepcopy

import msgspec
from attrs import define

from tests.long.sim.rings.files import Volume
from uring.client.named_rings import state_file
from uring.client.named_rings.stored_state import JoinIds
from uring.core.recipes.rings.copies import CopyState
from uring.core.recipes.rings.fields import expand

DIRECTORY = "ring"


class _Content(msgspec.Struct):
    instance: str
    marks: list[tuple[int, CopyState]]
    joins: JoinIds = JoinIds()


@define
class RestoredFiles:
    """A vnode's data that has come from a backup, and has no copy state."""

    was_held: bool
    """Whether this worker held the vnode when it was lost, and no recovery has decided since."""
    is_protected: bool = False
    is_chosen: bool = False
    is_discarded: bool = False


class Disk:
    def __init__(self, root, random):
        self.random = random
        self.volume = Volume(root, random)
        self.data = defaultdict(tuple)
        self.synced = defaultdict(tuple)
        self.restored = {}
        self.leftovers = set()
        """The vnodes for which a sidecar has written its own files after a drop."""
        self.incomplete = set()
        """The vnodes that are partly loaded or partly dropped."""
        self.swaps = {}
        """The swaps that have begun, by vnode."""
        self.replaced = {}
        """The vnode of each folder that a swap has set aside."""
        self.instance = None
        """The ID in its directory, or None if that is new."""
        self.copy_states = defaultdict(CopyState)
        self.drawn = set()
        """The IDs of the attempts to join that were made with this disk."""
        self.inherited = set()
        """The IDs of the attempts that its original had made when it was copied."""

    def sync(self, vnode):
        self.synced[vnode] = self.data[vnode]

    def is_unmarked(self, vnode):
        return self.copy_states[vnode].kind in ("none", "dropped")

    def restore(self, vnode, data, was_held):
        self.erase(vnode)
        self.data[vnode] = data
        self.sync(vnode)
        if self.is_unmarked(vnode):
            self.restored[vnode] = RestoredFiles(was_held)

    def erase(self, vnode):
        self.data[vnode] = ()
        self.sync(vnode)
        self.restored.pop(vnode, None)
        self.leftovers.discard(vnode)
        self.incomplete.discard(vnode)

    def lose_power(self):
        self.volume.lose_power()
        for vnode in sorted(self.data):
            if self.random.random() < 0.75:
                self.data[vnode] = self.synced[vnode]
            self.sync(vnode)

    def copy(self, root):
        """Return an atomic snapshot, which is mounted at ``root``."""
        disk = Disk(root, self.random)
        disk.volume = self.volume.copy(root)
        disk.data.update(self.data)
        disk.synced.update(self.data)
        disk.restored = deepcopy(self.restored)
        disk.leftovers = set(self.leftovers)
        disk.incomplete = set(self.incomplete)
        disk.inherited = self.drawn | self.inherited
        disk.read_directory()
        return disk

    def knows(self, attempt):
        return attempt in self.drawn or attempt in self.inherited

    def read_directory(self):
        """Update the attributes that mirror the directory, and return the previous states."""
        before = self.copy_states
        file = self.volume.names.get(f"{self.volume.root}/{DIRECTORY}/{state_file.NAME}")
        with suppress(msgspec.DecodeError):  # the worker's next start reports the damage
            content = msgspec.json.decode(file.data if file else b"", type=_Content)
            self.instance = content.instance
            self.copy_states = defaultdict(CopyState, enumerate(expand(content.marks)))
            self.drawn.update({attempt for attempt, _ in content.joins.attempts} - self.inherited)
        return before
