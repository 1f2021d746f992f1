"""The requests with which a client reads and writes rate limits, and the clock that it uses."""

from collections.abc import Iterator

from uring.client.calls.cluster_time import read_origin, trusts_own_clock
from uring.client.calls.keys import KeyCalls, raw_txn, tries_of
from uring.client.context import Context
from uring.client.errors import parsing
from uring.client.transport.commands import Command
from uring.core.rate_limits.storage import SHARING_SECONDS, Now, Storage, StoredKey
from uring.core.recipes.transactions import Transaction

CLOCK_ERROR_SECONDS_MAX = 1.0
"""A process whose clock is off by more than this uses the cluster's time instead."""
RECHECK_SECONDS = 10


class ClientStorage(Storage[KeyCalls]):
    def __init__(self, context: Context) -> None:
        super().__init__(context.runtime)
        self._context = context
        self._origin: float | None = None
        self._compared_at: float | None = None

    @classmethod
    def of(cls, context: Context) -> ClientStorage:
        shared = context.state.shared(cls)
        return shared.get(None) or shared.setdefault(None, cls(context))

    def _tries(self, subject: str) -> Iterator[KeyCalls]:
        return tries_of(self._context.calls, subject)

    async def _look(self, calls: KeyCalls, key: str) -> StoredKey:
        answer = (await calls._run(Command("Look", {"key": key}))).expect(200, 404)
        with parsing(answer.data, "a key"):
            return StoredKey.parse(answer.data) if answer.code == 200 else StoredKey()

    async def _commit(self, calls: KeyCalls, txn: Transaction) -> tuple[bool, StoredKey]:
        done = await raw_txn(calls, *txn)
        with parsing(done, "the result of a transaction"):
            return done["succeeded"], StoredKey.parse(done["results"][0])

    async def _grant(self, calls: KeyCalls, ttl: int) -> int:
        return await calls.grant(ttl)

    # -- the clock -------------------------------------------------------------------------------

    async def _check_clock(self) -> None:
        """Read the cluster's time on first use, and periodically while the local clock is wrong."""
        now = self._runtime.seconds()

        def is_needed() -> bool:
            last = self._compared_at
            return last is None or (now > last + RECHECK_SECONDS and bool(self._correction()))

        async def compare() -> None:
            self._origin = await self._read_origin()
            self._compared_at = now

        await self._shared_requests.run("clock", is_needed, compare, SHARING_SECONDS)

    async def _read_origin(self) -> float | None:
        """Like ``read_origin``, but do not mistake a late reply for a local clock that is ahead.

        The reply's time is outdated by up to the request's duration, for example after a pause of
        this process.  Correcting a good clock by that much would let callers exceed the limit.
        """
        asked = self._runtime.seconds()
        origin = await read_origin(self._context)
        answered = self._runtime.seconds()
        own = self._runtime.wall_time() - answered
        is_late = origin is not None and origin < own <= origin + (answered - asked)
        return own if is_late else origin

    def _correction(self) -> float:
        if self._origin is None:
            return 0
        behind = self._origin + self._runtime.seconds() - self._runtime.wall_time()
        is_wrong = abs(behind) > CLOCK_ERROR_SECONDS_MAX and not trusts_own_clock(self._context)
        return behind if is_wrong else 0

    def _now(self) -> Now:
        return Now(self._runtime.wall_time() + self._correction(), self._runtime.seconds())
