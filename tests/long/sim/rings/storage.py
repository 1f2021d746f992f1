"""The program's storage, in which a vnode's data is a list of numbered writes."""

from collections import Counter
from contextlib import contextmanager

from uring.client.named_rings.errors import FilesInUse

PIECES_MAX = 3
MORE = b" ..."
"""Ends each piece of a vnode but the last."""


class StorageFailed(Exception):
    """An injected failure of a storage method."""


class Storage:
    """The ``VnodeStorage`` of one process.  A change is durable only when its call returns."""

    def __init__(self, process):
        self.process = process
        self.disk = process.disk
        self.guarantees = process.world.guarantees
        self.calls = Counter()
        """The number of calls in progress for each vnode."""

    def dump(self, vnode):
        return Dump(self, vnode)

    async def has_data(self, vnode):
        process = self.process
        if process.world.worker_faults.strikes("slow search"):
            await process.sleep(process.random.uniform(0.0, 0.1))
        return bool(self.disk.data[vnode]) or vnode in self.disk.leftovers

    async def load(self, vnode, piece):
        with self.call("load", vnode):
            await self.work()
            try:
                self.disk.volume.allocate()
            except OSError as error:
                raise StorageFailed(error) from error
            self.disk.data[vnode] += tuple(map(int, piece.removesuffix(MORE).split()))
            self.disk.incomplete.add(vnode)
            await self.work()
            self.disk.sync(vnode)
            if not piece.endswith(MORE):
                self.disk.incomplete.discard(vnode)

    async def drop(self, vnode):
        last_copies = self.guarantees.last_copies
        with self.call("drop", vnode):
            await self.work()
            last_copies.dropping(self.disk, vnode)
            self.guarantees.unmarked_data.deleting(self.disk, vnode)
            had_data = bool(self.disk.data[vnode])
            if had_data:
                self.disk.incomplete.add(vnode)
            self.disk.data[vnode] = self.disk.data[vnode][1::2]
            last_copies.check_data(vnode, f"{self.process.name} drops it")
            await self.work()
            self.disk.erase(vnode)
            if had_data and self.process.world.worker_faults.strikes("leftovers"):
                self.disk.leftovers.add(vnode)
            last_copies.check_data(vnode, f"{self.process.name} drops it")

    @contextmanager
    def call(self, method, vnode):
        process = self.process
        process.note(f"{method}({vnode})")
        process.world.operations[method] += 1
        self.guarantees.storage_called(process, method, vnode)
        process.reached(method)
        self.calls[vnode] += 1
        try:
            yield
        finally:
            self.calls[vnode] -= 1

    async def work(self):
        random = self.process.random
        faults = self.process.world.worker_faults
        is_slow = faults.strikes("slow storage")
        await self.process.sleep(random.uniform(0.0, 3.0 if is_slow else 0.01))
        if faults.strikes("failing storage"):
            await self.fail()

    async def fail(self):
        raise StorageFailed


class Dump:
    """The pieces of a vnode.  A generator would complain when its killed process is collected."""

    def __init__(self, storage, vnode):
        self._storage = storage
        self._vnode = vnode
        self._blocks_entered = storage.process.blocks_entered[vnode]
        self._position = 0

    def __aiter__(self):
        return self

    async def __anext__(self):
        storage = self._storage
        with storage.call("dump", self._vnode):
            await storage.work()
            storage.guarantees.dump_continues(storage.process, self._vnode, self._blocks_entered)
        if storage.process.world.worker_faults.strikes("files in use"):
            error = FilesInUse("a sidecar writes to the files")
            error.is_quiet = lambda: storage.process.random.random() < 0.6
            raise error
        data = storage.disk.data[self._vnode]
        writes = data[self._position : self._position + len(data) // PIECES_MAX + 1]
        if not writes:
            raise StopAsyncIteration
        self._position += len(writes)
        piece = " ".join(map(str, writes)).encode()
        return piece if self._position == len(data) else piece + MORE
