"""One ownership of a key in this process: its lifespan, and whatever uses it."""

import math
from collections.abc import Callable
from typing import Any, Literal, Protocol

from uring.client.problems import LOG_SECONDS
from uring.client.routers import endings
from uring.client.routers.descriptors import is_exhaustion
from uring.client.routers.failures import describe_failure, log_failure
from uring.client.routers.options import Lifespan
from uring.client.routers.refusal import Refusal
from uring.client.routers.shared import Shared
from uring.client.routers.stages import ACTIVE, TRANSITIONS, LifespanStage, Stage
from uring.client.routers.uses import Use
from uring.utils.inputs.escaping import one_line
from uring.utils.runtime.base import Condition, Task

type Reason = Literal["stop", "move", "room"]
"""Why a key is closed: its worker stops, its vnode moves, or another key needs the room."""


class Lease(Protocol):
    @property
    def seconds_left(self) -> float: ...


class LiveKey:
    """One ownership of a key in this process, from the attempt to get the key until it ends."""

    def __init__(self, shared: Shared, key: str) -> None:
        self.key = key
        self.stage = Stage.CLAIMING
        """Where the key is in its life cycle, such as starting, live or ending."""
        self.changed = Condition(shared.runtime)
        self.refusal: Refusal | None = None
        """The answer for the waiting requests if the key has failed to become live."""
        self._shared = shared
        self._seconds = shared.runtime.seconds

        # The ownership, from STARTING on.
        self.token = 0
        self.vnode: int | None = None
        self.state: Any = None
        """The value that the lifespan has yielded."""
        self.handle: Any = None
        """The object that represents this ownership to the application."""
        self._lease: Lease | None = None
        self._lifespan = LifespanStage.ENTERING

        # The reasons to stay LIVE.
        self.uses: dict[Use, None] = {}
        self.idle_since = 0.0
        self.is_wanted = False
        """Whether the application has accepted the key.  Only then does it stay live while idle."""
        self.has_redirected = False
        """Whether the application has answered a request for this key with a redirect.  The key may
        then have state, as after a successful POST, or none, as after a failed login."""
        self._waiters = 0
        self._claimers = 0

        # The reasons to end.  They can coincide, and can arise before LIVE, so they are not stages.
        self.closed_for: frozenset[Reason] = frozenset()
        self.lost_at = math.inf
        self.is_released = False
        self._released_at: float | None = None
        """When the application asked to end this key, if it did so while the key was live."""
        self._abandon_at = math.inf
        """When an ending key stops waiting for its uses, and exits its lifespan.  Else infinity."""

    def advance(self, stage: Stage) -> None:
        """Set the key's life-cycle stage.  Raises RuntimeError for a forbidden transition."""
        # The caller notifies ``changed``.
        if stage is not self.stage and (self.stage, stage) not in TRANSITIONS:
            raise RuntimeError(f"a key cannot go from {self.stage.name} to {stage.name}")
        self.stage = stage

    @property
    def is_held(self) -> bool:
        lease = self._lease
        return lease is not None and lease.seconds_left > 0

    @property
    def is_starting(self) -> bool:
        return self.stage is Stage.STARTING

    @property
    def has_failed_to_end(self) -> bool:
        return self._lifespan is LifespanStage.FAILED_TO_EXIT

    @property
    def _has_lifespan(self) -> bool:
        return self._lifespan is LifespanStage.ENTERED

    # -- ending ------------------------------------------------------------------------------------

    @property
    def is_leaving(self) -> bool:
        return bool(self.closed_for) or self.stage in (Stage.ENDING, Stage.RELEASING)

    @property
    def is_stopping(self) -> bool:
        return self._shared.is_stopping

    @property
    def is_idle(self) -> bool:
        return self.stage is Stage.LIVE and not (self._is_needed or self.closed_for)

    @property
    def _is_needed(self) -> bool:
        if self.is_released:
            return bool(self.uses or (self._waiters and self._released_at is None))
        return bool(self.uses or self._waiters or self._claimers)

    @property
    def _must_end(self) -> bool:
        return self._abandon_at < math.inf

    def close(self, reason: Reason) -> None:
        """Admit no new calls, and end the key as soon as its uses have finished."""
        if reason not in self.closed_for:
            self.closed_for |= {reason}
            self.changed.notify()

    def reopen(self, reason: Reason) -> None:
        """Admit calls again, unless the key is also closed for another reason, or is ending."""
        if reason in self.closed_for:
            self.closed_for -= {reason}
            self.changed.notify()

    def release(self) -> None:
        """End the key as soon as its uses have finished, because the application asks for that."""
        self.is_released = True
        # A starting key must serve those that wait for it, or they would start it again forever.
        if self.stage is Stage.LIVE and self._released_at is None:
            self._released_at = self._seconds()
            self.changed.notify()

    def end(self, abandon_at: float) -> None:
        """Interrupt all uses.  Exit the lifespan once they return, or at ``abandon_at`` if not."""
        self._abandon_at = min(self._abandon_at, abandon_at)
        self.interrupt_if(lambda use: True)
        self.changed.notify()

    def lose(self) -> None:
        """End this ownership, because another process may own the key."""
        if self._lease is not None:
            self._lease = None
            self.lost_at = self._seconds()
            self.end(self.lost_at + endings.LOST_SECONDS)

    def interrupt(self, use: Use) -> None:
        if use in self.uses:
            self._shared.interruptions.interrupt(use)

    def interrupt_if(self, is_due: Callable[[Use], bool]) -> bool:
        """Interrupt each use for which ``is_due`` is true, and return whether there was one."""
        due = list(filter(is_due, self.uses))
        for use in due:
            self.interrupt(use)
        return bool(due)

    # -- uses --------------------------------------------------------------------------------------

    def admit(self, use: Use) -> bool:
        """Add a call to the key's uses.  Return False if the key admits none now."""
        if self.stage is not Stage.LIVE or self.closed_for:
            return False
        if self._released_at is not None and not endings.serves_after_release(
            self.uses, self._released_at, self._seconds(), self._shared.options
        ):
            return False
        return self._add(use)

    def add_task(self, use: Use) -> bool:
        """Add a spawned task to the key's uses.  Return False if the key is ending."""
        if self.stage not in ACTIVE or not self._add(use):
            return False
        self.is_wanted = True
        return True

    def _add(self, use: Use) -> bool:
        if self._must_end or not self.is_held:
            return False
        use.began = self._seconds()
        self.uses[use] = None
        return True

    def leave(self, use: Use) -> None:
        del self.uses[use]
        self._shared.interruptions.forget(use)
        if not self.uses:
            self.idle_since = self._seconds()
            # A key that stays anyway learns of this when its timer fires, which is much cheaper.
            if self.stage is not Stage.LIVE or self.closed_for or not self._idle_seconds:
                self.changed.notify()

    def add_waiter(self) -> None:
        """Count a request that waits for the key, so that the key stays live to admit it."""
        self._waiters += 1

    def remove_waiter(self) -> None:
        self._waiters -= 1
        if not (self._waiters or self.uses) and self.stage is Stage.LIVE:
            self.changed.notify()

    def add_claimer(self) -> None:
        """Keep the key live for a request that has created it with ``claim``, while that runs.

        Unlike a use, that request does not delay the key's end after a stop or a lost lease.
        """
        self._claimers += 1

    def remove_claimer(self) -> None:
        self._claimers -= 1
        self.idle_since = self._seconds()
        self.changed.notify()

    @property
    def _idle_seconds(self) -> float:
        options = self._shared.options
        if self.is_released:
            return 0
        if options.keeps_idle_keys and (self.is_wanted or self.has_redirected):
            return math.inf
        return options.idle if self.is_wanted else 0

    # -- the ownership -----------------------------------------------------------------------------

    async def serve(self, lease: Lease, token: int) -> None:
        """Enter the key's lifespan, admit calls until the key ends, and exit the lifespan."""
        self._lease = lease
        self.token = token
        self.advance(Stage.STARTING)
        try:
            if self._shared.options.lifespan is None or await self._wait_for_descriptors():
                await self._live()
        finally:
            self._shared.files.remove(self)
        self._lease = None
        if not self.uses:
            self.state = None
        self.advance(Stage.RELEASING)

    async def _wait_for_descriptors(self) -> bool:
        """Wait for enough free file descriptors.  Return False if the key has ended meanwhile."""
        files = self._shared.files
        files.add(self)
        if not files.is_waiting(self):
            return True
        # The budget only estimates, so the lifespan still gets its chance before requests time out.
        seconds = self._shared.options.timeout / 2
        await self.changed.until(lambda: self._must_end or not files.is_waiting(self), seconds)
        files.admit(self)
        return self.is_held and not self._must_end

    async def _live(self) -> None:
        shared = self._shared
        lifespan = shared.options.lifespan
        task = None
        try:
            if lifespan is not None:
                task = shared.runtime.start(self._run_lifespan(lifespan), self.changed.notify)
            if task is None or await self._wait_for_start(task):
                self.idle_since = self._seconds()
                self.advance(Stage.LIVE)
                self.changed.notify()
                await self._stay()
        finally:
            self.advance(Stage.ENDING)
            if not self.is_held:
                self.lose()
            elif not self._must_end:
                self.end(self._seconds() + shared.options.timeout)
            self.changed.notify()
        await self._wait_for_uses()
        if task is not None:
            await self._wait_or_report(lambda: task.is_done, shared.options.timeout, "its lifespan")

    async def linger(self) -> None:
        """Wait for the uses that are still running although the key's lifespan has exited."""
        self.advance(Stage.LINGERING)
        cause = "a request or a task that has not returned"
        await self._wait_or_report(lambda: not self.uses, 0, cause)

    async def _wait_for_start(self, lifespan: Task[None]) -> bool:
        seconds = self._shared.options.timeout
        await self.changed.until(lambda: self._has_lifespan or lifespan.is_done, seconds)
        if self._has_lifespan:
            return True
        self.refusal = Refusal("failed", "the key's lifespan has failed to start")
        if not lifespan.is_done:
            self._report_failure(f"has not started within {seconds:g} s")
            self.advance(Stage.ENDING)  # the task can see its cancellation immediately
            lifespan.cancel()
        return False

    async def _stay(self) -> None:
        options = self._shared.options
        while self.is_held and (self._has_lifespan or options.lifespan is None):
            left = self._seconds_to_stay()
            if left <= 0:
                return
            await self.changed.wait(None if left == math.inf else left)

    def _seconds_to_stay(self) -> float:
        """Return how long until the next check of whether the key ends, or at most 0 to end it."""
        if self._must_end or (self.closed_for and not self.uses):
            return 0
        if self._is_needed:
            return self._shared.options.idle or math.inf
        if self._idle_seconds == math.inf:
            return math.inf
        return self.idle_since + self._idle_seconds - self._seconds()

    async def _wait_for_uses(self) -> None:
        while self.uses and (left := self._abandon_at - self._seconds()) > 0:
            await self.changed.wait(left)

    async def _wait_or_report(
        self, has_ended: Callable[[], bool], patience: float, cause: str
    ) -> None:
        hanging = self._shared.hanging
        if await self.changed.until(has_ended, patience):
            return
        hanging.report(self, f"the key {self.key!r:.100} is kept here by {cause}")
        try:
            await self.changed.until(has_ended)
        finally:
            hanging.resolve(self)

    # -- the lifespan ------------------------------------------------------------------------------

    async def _run_lifespan(self, lifespan: Lifespan) -> None:
        runtime = self._shared.runtime
        stop_log = self._shared.stop_log
        has_saved = False
        try:
            async with lifespan(self) as self.state:
                stop_log.note_lifespan_start()
                await self._hold_lifespan()
            has_saved = self.lost_at == math.inf
        except GeneratorExit:
            raise
        except BaseException as error:
            if isinstance(error, runtime.Cancelled) and self.stage is Stage.ENDING:
                raise
            if is_exhaustion(error):  # this key needs far more than the average
                self._shared.files.end_all_idle_keys()
            if self._lifespan is not LifespanStage.ENTERING:
                self._lifespan = LifespanStage.FAILED_TO_EXIT
            step = "end" if self.has_failed_to_end else "start"
            text = f"the lifespan of the key {{key!r:.100}} has failed to {step}"
            log_failure(runtime, text, error, self.key)
            self._report_failure(f"has failed to {step}: {describe_failure(error, self.key)}")
        finally:
            if self._lifespan is not LifespanStage.ENTERING:
                stop_log.note_lifespan_exit(has_saved)

    async def _hold_lifespan(self) -> None:
        runtime = self._shared.runtime
        self._lifespan = LifespanStage.ENTERED
        self.changed.notify()
        try:
            await self._wait_until_unused()
        except runtime.Cancelled:
            # A failing child of the lifespan's task group does this.  Requests still end first.
            self._lifespan = LifespanStage.CANCELLED
            self.changed.notify()
            await runtime.start(self._wait_until_unused()).finish()
            raise

    async def _wait_until_unused(self) -> None:
        await self.changed.until(lambda: self.stage not in ACTIVE)
        await self._wait_for_uses()

    def _report_failure(self, text: str) -> None:
        detail = f"has a failing lifespan: that of the key {self.key!r:.100} {one_line(text)}"
        may_have_lost_state = self.has_failed_to_end and self.is_wanted
        self._shared.failing.report(detail, LOG_SECONDS, is_certain=may_have_lost_state)
