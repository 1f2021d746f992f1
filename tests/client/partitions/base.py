"""Workers that share partitions, on a simulated clock."""

import os
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any
from unittest.mock import patch

from twisted.internet.defer import Deferred

from tests.client.base import MemoryClusterTestCase
from uring.client import Client, Partition, Partitions
from uring.core.partitions.keeper import SETTLE_SECONDS, Keeper
from uring.core.recipes.transactions import delete_op, put_op

TTL = 3.0


class PartitionsTestCase(MemoryClusterTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.keeper = Keeper(self.cluster.engine, self.clock, lambda: True, self.clock.seconds)
        self.keeper.start()
        self.working: dict[int, tuple[str, Partition]] = {}
        """The worker that works on each partition."""
        self.began: list[tuple[str, int]] = []
        self.running: dict[str, tuple[Partitions, Deferred[Any]]] = {}

    def tearDown(self) -> None:
        self.keeper.stop()
        super().tearDown()
        self.clock.advance(0)

    def client_with_token_file(self) -> Client:
        """Return a client whose token can be replaced, so that it waits after a rejection."""
        file = Path(self.enterContext(TemporaryDirectory())) / "token"
        file.write_text("id.secret")
        with patch.dict(os.environ, URING_TOKEN_FILE=str(file)):
            return self.cluster.client()

    def jobs(self, count: int | None = 8, **options: Any) -> Partitions:
        return self.cluster.client().partitions("jobs", count, ttl=TTL, **options)

    def begin(self, label: str, settle: float = SETTLE_SECONDS + 0.2, **options: Any) -> None:
        """Run a worker that notes what it works on."""
        jobs = self.jobs(**options)
        self.running[label] = jobs, self.start(jobs.run(partial(self.work, label)))
        self.pass_time(settle)

    async def work(self, label: str, part: Partition) -> None:
        """Work until it is cancelled.  No other label may work on the partition meanwhile."""
        self.assertNotIn(part.number, self.working)
        self.working[part.number] = label, part
        self.began.append((label, part.number))
        try:
            await Deferred()
        finally:
            await self.clean_up(part)
            self.working.pop(part.number, None)

    async def clean_up(self, part: Partition) -> None:
        """Replaced by tests whose work takes time to end."""

    def end_slowly(self, slow: int) -> Deferred[None]:
        """Let the work on one partition end only after the returned Deferred has fired."""
        ending: Deferred[None] = Deferred()

        async def clean_up(part: Partition) -> None:
            if part.number == slow:
                await ending

        self.patch(self, "clean_up", clean_up)
        return ending

    def owners(self) -> dict[str, list[int]]:
        """Return the partitions that each worker works on."""
        found: dict[str, list[int]] = {}
        for number, (worker, _) in sorted(self.working.items()):
            found.setdefault(worker, []).append(number)
        return found

    def loads(self) -> dict[str, int]:
        return {worker: len(parts) for worker, parts in self.owners().items()}

    def stop(self, worker: str) -> None:
        """Stop a worker as SIGTERM does."""
        jobs, running = self.running.pop(worker)
        jobs.stop()
        self.pass_time(0.2)
        self.successResultOf(running)

    def kill(self, worker: str) -> None:
        """Let a worker end as by kill -9: it says nothing."""
        jobs, _ = self.running.pop(worker)
        assert jobs._membership is not None
        jobs._membership.close()
        for number in self.owners().get(worker, []):
            del self.working[number]


class RegistrationTestCase(PartitionsTestCase):
    def stored(self, kind=""):
        """Return the keys of one kind below the partitions."""
        page = self.done(self.cluster.client().page(f"partitions/jobs/{kind}", None, 1000))
        return {item.key: item for item in page.items}

    def put(self, key, value, lease=0):
        self.done(self.cluster.client().txn(then=[put_op(key, value, lease)]))

    def delete(self, keys):
        self.done(self.cluster.client().txn(then=[delete_op(key) for key in keys]))

    def tokens(self):
        return {number: part.token for number, (_, part) in self.working.items()}
