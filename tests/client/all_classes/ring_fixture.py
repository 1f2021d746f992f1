"""Workers of a small named ring, with their storage in memory."""

import asyncio
import tempfile
import threading
from pathlib import Path

from twisted.internet.threads import deferToThread

from tests.client.all_classes.flavours import Asyncio, Sync
from tests.support.waiting import WAIT_SECONDS

SIZE = 8
ALL = frozenset(range(SIZE))


class Pieces:
    """Blocking storage in memory.  ``before`` is called with each method's name and vnode."""

    def __init__(self):
        self.data = {}
        self.before = lambda method, vnode: None

    def dump(self, vnode):
        self.before("dump", vnode)
        yield from self.data.get(vnode, ())

    def load(self, vnode, piece):
        self.before("load", vnode)
        self.data.setdefault(vnode, []).append(piece)

    def drop(self, vnode):
        self.before("drop", vnode)
        self.data.pop(vnode, None)

    def has_data(self, vnode):
        return vnode in self.data


class AsyncPieces:
    def __init__(self, pieces, to_thread):
        self._pieces = pieces
        self._to_thread = to_thread

    async def dump(self, vnode):
        for piece in await self._to_thread(list, self._pieces.dump(vnode)):
            yield piece

    async def load(self, vnode, piece):
        return await self._to_thread(self._pieces.load, vnode, piece)

    async def drop(self, vnode):
        await self._to_thread(self._pieces.drop, vnode)

    async def has_data(self, vnode):
        return self._pieces.has_data(vnode)


def content(vnode):
    return [b"vnode %d" % vnode, b"", bytes([vnode]) * 70_000]


class RingFixture:
    def new_ring(self, hold=True, size=SIZE):
        self.volume = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
        self.ring_name = f"ring of {self.volume.name}"
        self.ring = self.new_client().ring(self.ring_name)
        self.ring.create(size, hold=hold)

    def storage(self, pieces):
        if isinstance(self.flavour, Sync):
            return pieces
        is_asyncio = isinstance(self.flavour, Asyncio)
        return AsyncPieces(pieces, asyncio.to_thread if is_asyncio else deferToThread)

    def join(self, name, pieces=None, client=None, **options):
        options = {"directory": self.volume / name, "value": f"at {name}", **options}
        ring = (client or self.new_client()).ring(self.ring_name)
        return ring.join(self.storage(pieces or Pieces()), worker=name, **options)

    def start_worker(self, name, pieces=None, client=None, **options):
        return self.stack.enter_context(self.join(name, pieces, client, **options))

    def start_filled(self, name="a", **options):
        pieces = Pieces()
        pieces.data = {vnode: content(vnode) for vnode in ALL}
        return self.start_worker(name, pieces, **options), pieces

    def enter(self, worker, **arguments):
        with worker.serving(**arguments) as vnode:
            return vnode

    def assert_intact(self, *storages):
        found = [item for each in storages for item in each.data.items()]
        self.assertEqual(sorted(found), [(vnode, content(vnode)) for vnode in sorted(ALL)])

    def wait_for_notice(self, client, text):
        self.wait_until(lambda: any(text in each for each in client.health().notices))

    def blocked_until(self, event, wanted):
        """Return a hook that blocks one call of the storage, and an event that shows it."""
        entered = threading.Event()

        def before(*call):
            if call == wanted:
                entered.set()
                event.wait(WAIT_SECONDS * 3)

        self.stack.callback(event.set)
        return before, entered
