"""What an operator does to the workers of a ``RingRouter``, and the check of their files."""

import asyncio
import json
import sqlite3
from collections import Counter
from contextlib import closing
from urllib.request import Request, urlopen

from tests.long.routers import RING
from tests.long.runner import none_of
from tests.support.programs import stop_all
from tests.support.servers import HOST
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.sync import UringError
from uring.raft_node.store.leveldb_binding import plyvel

SERVICE = "tests.long.routers.ring_service:app"
VNODES = 16


def request_ids(file):
    with closing(sqlite3.connect(file)) as db:
        return [each for (each,) in db.execute("SELECT id FROM requests")]


class RingSite:
    """Except for :meth:`add`, its methods block."""

    def __init__(self, site, service=SERVICE, vnodes=VNODES, **variables):
        self.site = site
        self.ring = site.connect().ring(RING)
        self.ring.create(vnodes)
        self._service = service
        self._vnodes = vnodes
        self._variables = variables

    async def add(self, count, *options, **variables):
        await self.site.add(count, self._service, *options, **self._variables, **variables)

    def owners(self):
        owners = [self.ring.owner(vnode=number) for number in range(self._vnodes)]
        return [owner and owner.name for owner in owners]

    def wait_until_balanced(self):
        def is_balanced():
            running = {each.name for each in self.site.workers if not each.has_exited}
            return set(self.owners()) == running and self.ring.wait(1)

        wait_until(is_balanced, "an even distribution", ignoring=UringError, interval=0.2)

    def leave(self, worker):
        request = Request(f"http://{HOST}:{worker.port}/leave", method="POST")
        with urlopen(request, timeout=WAIT_SECONDS) as response:
            assert json.load(response)["has_left"]

    def start(self, worker):
        worker.start()
        worker.wait_until_listening()

    def files(self, pattern):
        return list(self.site.directory.glob(f"worker-*/vnodes/*/{pattern}"))

    async def check_data(self, replies):
        """Stop the workers, and compare their files with the acknowledged requests."""
        await asyncio.to_thread(self.wait_until_balanced)
        await asyncio.to_thread(stop_all, [it for it in self.site.workers if not it.has_exited])
        return self.check_files(replies)

    def check_files(self, replies):
        acknowledged = {(it.key, it.data["id"]) for it in replies if it.status == 200}
        stored, damaged = Counter(), []
        for file in self.files("*.sqlite3"):
            with closing(sqlite3.connect(file)) as db:
                if db.execute("PRAGMA integrity_check").fetchall() != [("ok",)]:
                    damaged.append(file)
            stored.update((file.stem, it) for it in request_ids(file))
        checks = [
            none_of(f"lost writes among {len(acknowledged)}", acknowledged - stored.keys()),
            none_of("writes that are stored twice", (it for it in stored if stored[it] > 1)),
            none_of(f"damaged SQLite files among {len(self.files('*.sqlite3'))}", damaged),
        ]
        if "LEVELDB" in self._variables:
            for folder in self.files("*.leveldb"):
                with closing(plyvel.DB(str(folder), paranoid_checks=True)) as db:
                    acknowledged -= {(folder.stem, key.decode()) for key, _ in db}
            checks.append(none_of("writes that LevelDB has lost", acknowledged))
        return checks
