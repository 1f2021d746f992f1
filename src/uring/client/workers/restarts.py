"""The loop that restarts the user's work on a partition or an item, whatever it raises."""

from abc import ABC, abstractmethod
from collections.abc import Callable

from uring.client.leases.fencing import FencedKey, LockLost
from uring.client.workers.tracing import WorkScopes
from uring.utils.backoff import backoff_delay

PAUSE_SECONDS = 1.0
PAUSE_SECONDS_MAX = 30.0
RECOVERED_SECONDS = 30.0
"""Earlier failures are forgotten once the work has run this long."""
FAILURES_REPORTED = 3
"""The number of consecutive failures after which work is reported as failing."""


class RestartLoop(ABC):
    """Calls the work for as long as ``held`` is not lost, with longer pauses after failures.

    :param on_exit: Stops the whole worker.  In blocking work, ``sys.exit()`` would otherwise stop
        only its own thread.
    :param quick_restarts: How many consecutive failures do not lengthen the pause.
    """

    def __init__(
        self,
        held: FencedKey,
        open_scopes: Callable[[], WorkScopes],
        on_exit: Callable[[SystemExit], None],
        quick_restarts: int = 0,
    ) -> None:
        self._held = held
        self._runtime = held._runtime
        self._open_scopes = open_scopes
        self._on_exit = on_exit
        self._quick_restarts = quick_restarts
        self._failures = 0
        """The number of consecutive failures."""

    @abstractmethod
    async def _call(self, scopes: WorkScopes) -> None:
        """Run the work once."""

    @abstractmethod
    def _on_failure(self, error: BaseException, scopes: WorkScopes) -> None:
        """Log and report a failure, which has already been counted."""

    def _recover(self) -> None:
        """Forget the earlier failures.  Subclasses also withdraw their reports of them."""
        self._failures = 0

    async def serve(self) -> None:
        """Keep the work running until its partition or item is lost."""
        held = self._held
        while held._loss is None:
            try:
                await self._run_once()
            except SystemExit as error:
                self._on_exit(error)
                return
            retries = self._failures - self._quick_restarts
            pause = backoff_delay(retries, PAUSE_SECONDS, PAUSE_SECONDS_MAX)
            await held._changed.until(lambda: held._loss, pause)

    async def _run_once(self) -> None:
        """Raises only what must end the loop: SystemExit, or the loop's own cancellation."""
        recovery = self._runtime.call_later(RECOVERED_SECONDS, self._recover)
        scopes = self._open_scopes()
        try:
            self._held._require_held()
            await self._call(scopes)
        except SystemExit:
            raise
        except BaseException as error:  # the work can also raise a cancellation of its own
            if _is_closing(error) or self._runtime.is_cancelling():
                raise
            if not self._is_caused_by_loss(error):
                self._failures += 1
                self._on_failure(error, scopes)
        finally:
            recovery.cancel()

    def _is_caused_by_loss(self, error: BaseException) -> bool:
        return not self._held.is_held and isinstance(error, self._runtime.Cancelled | LockLost)


def _is_closing(error: BaseException) -> bool:
    """Return whether Python is closing the coroutine that has caught ``error``.

    It then raises GeneratorExit in that very frame.  One from the work has passed through others.
    """
    frames = error.__traceback__
    return isinstance(error, GeneratorExit) and (frames is None or frames.tb_next is None)
