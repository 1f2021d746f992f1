"""The watch behind a recipe, which outlasts refusals and reports when it is interrupted."""

from collections.abc import Callable
from typing import Any, Literal

from uring.client.context import Context
from uring.client.problems import Problem
from uring.client.watches.watch import Watch
from uring.errors import UringError
from uring.utils.runtime.base import Condition

GRACE_SECONDS = 2.0
"""How long a watch may be disconnected before ``health()`` says so.  This covers a failover."""

type Raises = Literal["at_start", "if_locked_out", "never", "always"]


class RecipeWatch(Watch):
    """A watch that begins at the revision ``start``, or with a snapshot if that is None.

    :param raises: When a refusal is raised instead of retried.  With "at_start", it is raised until
        the watch has worked once, so that a misconfigured program fails early.  After that,
        "if_locked_out" applies, which raises only the rejection of a token that cannot be replaced.
        "always" is for a caller that must stop its work before it watches again, and "never" for
        one that learns of a rejection through its other requests.
    :param on_refusal: Called after each refusal that is retried.
    """

    def __init__(
        self,
        context: Context,
        prefix: str,
        start: int | None = None,
        *,
        channel: str = "kv",
        raises: Raises = "at_start",
        on_refusal: Callable[[], object] = lambda: None,
    ) -> None:
        super().__init__(Condition(context.runtime), channel, context, prefix, start, start is None)
        self._raises = raises
        self._on_refusal = on_refusal
        self._subject = f"the {'keys' if channel == 'kv' else channel} {prefix!r}"
        self._problem = Problem(context, self._subject, fails_health=False, kind="cluster")
        self._is_reported = False
        self._seconds = context.runtime.seconds
        self._worked_at = self._seconds()

    @property
    def outage(self) -> str | None:
        """A notice for ``health()`` while the watch is disconnected, unless it was refused.

        This is not a Problem, because the failed attempts to publish one would make a process
        unready that only reads settings.
        """
        if self.is_connected or self._has_ended or self._is_full or self._is_reported:
            return None
        if self._seconds() < self._worked_at + GRACE_SECONDS:
            return None
        return f"{self._subject} cannot be watched: {self._failure or 'no node is responding'}"

    async def _subscribe(self) -> None:
        began = self._seconds()
        await super()._subscribe()
        # A node that accepts the watch and soon drops it must not restart the grace period.
        if self._subscribed and self._seconds() >= began + GRACE_SECONDS:
            self._worked_at = self._seconds()

    def _received(self, message: dict[str, Any]) -> None:
        super()._received(message)
        if self.is_connected and not self._snapshot:
            if self._raises == "at_start":
                self._raises = "if_locked_out"
            if self._is_reported:
                self._is_reported = False
                self._problem.resolve()

    def _handle_refusal(self, error: UringError) -> None:
        lockout = self._context.transport.lockout(error)
        if self._raises in ("at_start", "always") or (lockout and self._raises == "if_locked_out"):
            super()._handle_refusal(lockout or error)
            return
        self._is_reported = True
        self._problem.report(f"cannot be watched: {error}")
        self._on_refusal()

    def _finish(self, error: Exception | None = None) -> None:
        self._problem.withdraw()
        super()._finish(error)
