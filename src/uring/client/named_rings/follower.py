"""A local copy of a ring's state, which all users of the ring in one client share."""

from collections.abc import Callable
from copy import copy

from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.named_rings.calls import RingCalls
from uring.client.results import Owner
from uring.client.watches.recipe_watch import RecipeWatch
from uring.client.watches.watch import Change, Snapshot
from uring.core.recipes.rings.state import RingState
from uring.errors import NotFound, Unavailable, UringError
from uring.utils.runtime.base import Condition, Task

REFUSED_SECONDS = 1.0
"""The delay before a read is retried after a node has refused it."""
FEW_WORKERS = 4
PAUSE_SECONDS_PER_WORKER = 0.02
PAUSE_SECONDS_MAX = 2.0


class OwnerTable(dict[int, Owner | None]):
    """Maps each vnode to its running owner, or None, in one state of the ring.  Thread-safe."""

    def __init__(self, state: RingState) -> None:
        self.size = len(state.vnodes)
        self._state = state

    def __missing__(self, number: int) -> Owner | None:
        vnode = self._state.vnodes[number]
        name = self._state.names.get(vnode.owner, "")
        process = self._state.processes.get(name)
        owner = None if process is None else Owner(number, process.value, vnode.token, name, "")
        self[number] = owner
        return owner


class RingFollower:
    """Reads a ring whenever its watch reports a change.

    All reads are linearizable, and run one after the other, so the state never goes back in time
    within one cluster.
    """

    def __init__(self, context: Context, name: str) -> None:
        self.state: RingState | None = None
        """The newest state, or None if it is unknown or the ring does not exist."""
        self.owners: OwnerTable | None = None
        self.observers: list[Callable[[], None]] = []
        """Called after each change of :attr:`state`, before any waiter resumes."""
        self.changed = Condition(context.runtime)
        self.loop = context.runtime.current_loop()
        self._context = context
        self._runtime = context.runtime
        self._name = name
        self._calls = RingCalls(context, name)
        self._read_at = 0
        self._wanted = 0
        """How many reads of the ring must have started, in total, to satisfy all callers so far."""
        self._started = 0
        self._finished = 0
        self._error: UringError | None = None
        self._is_reading = False
        self._is_closed = False
        self._progress_waiters = 0
        self._reading: Task[None] | None = None
        self._watching: Task[None] | None = None
        context.state.resources[self] = None
        context.transport.cluster.followers[self] = None

    @classmethod
    def of(cls, context: Context, name: str) -> RingFollower:
        followers = context.state.shared(cls)
        if name not in followers:
            followers[name] = cls(context, name)
        return followers[name]

    async def read(self) -> RingState:
        """Return a state that was read after this call began.  From then on, follow the ring."""
        wanted = self._request()
        await self.changed.until(lambda: self._finished >= wanted or self._is_closed)
        if self._error is not None:
            raise copy(self._error) from self._error.__cause__
        if self.state is None:
            raise Unavailable("the cluster was replaced; try again")
        return self.state

    async def until_changed(self, state: RingState | None, timeout: float | None) -> None:
        await self.changed.until(lambda: self.state is not state or self._is_closed, timeout)

    async def until(self, holds: Callable[[RingState], object], timeout: float | None) -> bool:
        """Wait until ``holds(state)`` is true.  Return False if ``timeout`` seconds pass first."""
        self._progress_waiters += 1
        try:
            await self.read()
            is_met = await self.changed.until(
                lambda: self._is_closed or (self.state is not None and holds(self.state)), timeout
            )
        finally:
            self._progress_waiters -= 1
        if self._is_closed:
            raise Unavailable("the client was closed")
        return is_met

    def cluster_replaced(self) -> None:
        self._read_at = 0
        self._update(None)
        if self._watching is not None:
            self._runtime.call_soon(self._request)

    async def _dispose(self) -> None:
        self._is_closed = True
        self._error = Unavailable("the client was closed")
        for task in (self._watching, self._reading):
            if task is not None:
                task.cancel()
        self._update(None)

    def _request(self) -> int:
        wanted = self._started + 1
        self._wanted = wanted
        if not (self._is_reading or self._is_closed):
            self._is_reading = True
            self._reading = self._runtime.start(self._read_while_wanted())
        return wanted

    async def _read_while_wanted(self) -> None:
        try:
            while self._started < self._wanted:
                await self._read_once()
                error = self._error
                # The read may have been the only reaction to a change, so it must be repeated.
                if self._watching is not None and not isinstance(error, NotFound | None):
                    self._wanted = self._started + 1
                    await self._runtime.sleep(
                        RETRY_SECONDS if is_transient(error) else REFUSED_SECONDS
                    )
        finally:
            self._is_reading = False

    async def _read_once(self) -> None:
        self._started += 1
        self._error, state = await self._fetch()
        self._finished = self._started
        if state is not None:
            self._read_at = state.read_at
            if self._watching is None and not self._is_closed:
                self._watching = self._runtime.start(self._watch())
        if state is not None or isinstance(self._error, NotFound):
            self._update(state)
        self.changed.notify()

    async def _fetch(self) -> tuple[UringError | None, RingState | None]:
        try:
            return None, await self._calls.read()
        except UringError as error:
            return error, None

    def _update(self, state: RingState | None) -> None:
        if state is None or self.state is None or state.version != self.state.version:
            self.state = state
            self.owners = None if state is None else OwnerTable(state)
            for observer in list(self.observers):
                observer()
        self.changed.notify()

    async def _watch(self) -> None:
        async with RecipeWatch(
            self._context, self._name, channel="ring", raises="never", on_refusal=self._request
        ) as watch:
            async for news in watch:
                if isinstance(news, Snapshot) or await self._matters(news):
                    self._request()
                    await self._pause()

    async def _matters(self, change: Change) -> bool:
        """Return whether a change that the watch has reported requires reading the ring again."""
        is_progress = change.event.get("Changed", {}).get("is_progress")
        # Only callers of ``until`` care about the progress that workers announce.
        if is_progress and not self._progress_waiters:
            return False
        running = self._started  # this read may well include the change
        await self.changed.until(lambda: self._finished >= running)
        return change.revision > self._read_at

    async def _pause(self) -> None:
        """Let further changes accumulate, so that one read covers them.

        When a worker joins, every other one commits handoffs.  If all read the ring after each
        commit, the number of reads would grow with the square of the number of workers.
        """
        further = 0 if self.state is None else len(self.state.processes) - FEW_WORKERS
        if further > 0:
            await self._runtime.sleep(min(further * PAUSE_SECONDS_PER_WORKER, PAUSE_SECONDS_MAX))
