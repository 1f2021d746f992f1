"""A call or a task in its key's owner.  It stands in for ``Call`` and ``owned.spawn``."""

import math

from uring.client.routers.uses import Use
from uring.utils.runtime.base import Condition


class Work(Use):
    """Follows a habit, and tells the checks what the router does to it."""

    kind = "request"
    waiting_since = math.inf

    def __init__(self, process, checks, habit):
        self.kind = habit.steps[0].kind
        self.key = None
        """The checks' record of its key, once it runs."""
        self.is_task = self.kind == "task"
        self.is_unfinished = habit.steps[0].waits_for_client
        self.started_at = math.inf
        self.changed_at = 0.0
        """When it has last changed in a way that matters to the rules."""
        self.told_at = math.inf
        self.is_cancelled = False
        self.thread_until = 0.0
        self._process = process
        self._world = process.world
        self._checks = checks
        self._habit = habit
        self._is_dismissed = False
        self._changed = Condition(process.runtime)

    def __str__(self):
        return f"the {self.kind} of {self.key} from {self.started_at:.3f}"

    @property
    def is_interrupted(self):
        return self.told_at < math.inf

    def is_in_thread(self):
        return not self.is_cancelled and self._world.now < self.thread_until

    def interrupt(self):
        self._checks.interrupted(self)
        self.told_at = self._world.now
        self.thread_until = max(self.thread_until, self.told_at + self._habit.thread_seconds)
        self.is_cancelled = self.is_task
        self._wake()

    def cancel(self):
        if not self.is_task:
            self._checks.cancelled(self)
            self.is_cancelled = True
            self._wake()

    def dismiss(self):
        """Let it finish, so that a run can end.  An interrupted one is left to the router."""
        if not (self.is_interrupted or self._is_dismissed):
            self._is_dismissed = True
            self._wake()

    def _wake(self):
        self._process.schedule(0.0, self._changed.notify)

    async def run(self, live):
        """Return once it has stopped writing.  The caller then leaves the key."""
        habit = self._habit
        self.started_at = self._world.now
        self._checks.use_begins(live, self)
        for step in habit.steps:
            if not self._is_over():
                await self._take(step)
        if self._has_disconnect() and not self.is_cancelled:
            self.has_noticed_disconnect = True
            self.changed_at = self._world.now
            await self._wait(lambda: self.is_cancelled, habit.cleanup_seconds)
        await self._wait_for_thread()
        if self.is_cancelled:
            await self._process.sleep(habit.cancelled_seconds)
        self._checks.use_ends(self)

    def _has_disconnect(self):
        return self.is_interrupted and self._habit.notices_disconnect

    def _is_over(self):
        return self.is_cancelled or self._is_dismissed or self._has_disconnect()

    async def _take(self, step):
        self.kind = step.kind
        self.changed_at = self._world.now
        self.waiting_since = self._world.now if step.waits_for_client else math.inf
        if step.is_in_thread:
            self.thread_until = max(self.thread_until, self._world.now + step.seconds)
            await self._wait_for_thread()
        else:
            await self._wait(self._is_over, step.seconds)

    async def _wait(self, holds, seconds):
        await self._changed.until(holds, None if seconds == math.inf else seconds)

    async def _wait_for_thread(self):
        """Not even a cancellation stops a thread."""
        while (left := self.thread_until - self._world.now) > 1e-9:
            await self._process.sleep(left)
