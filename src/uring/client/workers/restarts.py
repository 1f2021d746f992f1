"""The loop that restarts the user's work on a partition or an item, whatever it raises."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable

from uring.client.fencing import FencedKey, LockLost
from uring.client.workers.tracing import WorkScopes
from uring.utils.backoff import backoff_delay

PAUSE_SECONDS = 1.0
PAUSE_SECONDS_MAX = 30.0
RECOVERED_SECONDS = 30.0
"""Earlier failures are forgotten once the work has run this long."""
FAILURES_REPORTED = 3
"""The number of consecutive failures after which work is reported as failing."""


class RestartLoop(ABC):
    _quick_restarts = 0
    """How many failures in a row do not lengthen the pause."""

    def __init__(
        self,
        held: FencedKey,
        open_scopes: Callable[[], WorkScopes],
        on_exit: Callable[[SystemExit], None],
    ) -> None:
        self._held = held
        self._runtime = held._runtime
        self._open_scopes = open_scopes
        self._on_exit = on_exit
        self._failures = 0

    @abstractmethod
    async def _call(self, scopes: WorkScopes) -> None:
        """Run the work once."""

    @abstractmethod
    def _on_failure(self, error: BaseException, scopes: WorkScopes) -> None:
        """Log and report a failure, which has already been counted."""

    def _recover(self) -> None:
        self._failures = 0

    async def serve(self) -> None:
        """Keep the work running until its partition or item is lost."""
        held = self._held
        while held._loss is None:
            recovery = self._runtime.call_later(RECOVERED_SECONDS, self._recover)
            scopes = self._open_scopes()
            try:
                held._require_held()
                await self._call(scopes)
            # Stop the whole worker.  In blocking work, sys.exit() would stop only its own thread.
            except SystemExit as error:
                self._on_exit(error)
                return
            except BaseException as error:
                if _is_closing(error) or self._runtime.is_cancelling():
                    raise
                if held.is_held or not isinstance(error, self._runtime.Cancelled | LockLost):
                    self._failures += 1
                    self._on_failure(error, scopes)
            finally:
                recovery.cancel()
            retries = self._failures - self._quick_restarts
            pause = backoff_delay(retries, PAUSE_SECONDS, PAUSE_SECONDS_MAX)
            await held._changed.until(lambda: held._loss, pause)


def _is_closing(error: BaseException) -> bool:
    """Return whether the caller is being closed.  The work's own GeneratorExit has more frames."""
    frames = error.__traceback__
    return isinstance(error, GeneratorExit) and (frames is None or frames.tb_next is None)
