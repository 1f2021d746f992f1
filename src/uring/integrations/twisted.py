"""Runs an async function as a Twisted service, under ``twistd`` or below an embedded node."""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from twisted.application.service import Service
from twisted.internet.defer import CancelledError, Deferred, succeed

from uring.utils.runtime.base import Task
from uring.utils.runtime.twisted import TwistedRuntime
from uring.utils.runtime.twisted_exit import stop_with_failure
from uring.utils.runtime.twisted_shutdown import is_in_service

__all__ = ["AsyncService", "exit_process"]

STUCK_SECONDS = 10
"""How long a service may take to stop before the log names it."""


def exit_process(reason: str) -> None:
    """Log ``reason``, stop the reactor and thus all services, and then exit with code 1."""
    runtime = TwistedRuntime()
    runtime.log.critical("the process exits: {reason}", reason=reason)
    stop_with_failure(runtime.reactor)


class AsyncService(Service):
    """A Twisted service that runs ``await main(reactor, *arguments)``, as ``task.react`` would.

    Stopping the service raises CancelledError in ``main`` once, and waits until ``main`` has
    finished, so its ``async with`` and ``finally`` blocks can still await.  If ``main`` returns
    earlier, the process continues without it.  The service can be restarted after it has stopped.

    The cancellation interrupts the jobs of a timer set's or a schedule's ``run()``.  To let them
    finish, call ``start()`` instead, inside ``async with Client()``, whose end waits for them for
    up to the client's timeout.

    :param on_failure: Called with the reason if ``main`` raises an exception, after the traceback
        has been logged.  The default is :func:`exit_process`, so pass another function in a test.
    :param reactor: The reactor to use; defaults to the global one.
    """

    def __init__(
        self,
        main: Callable[..., Awaitable[object]],
        *arguments: object,
        on_failure: Callable[[str], object] = exit_process,
        reactor: Any = None,
    ) -> None:
        self._runtime = TwistedRuntime(reactor)
        self._runtime.check_work(main)
        self._main = main
        self._arguments = arguments
        self._on_failure = on_failure
        self._task: Task[None] | None = None

    def startService(self) -> None:
        """Call ``main``, without waiting for it.  Raises RuntimeError if it is still running."""
        if self._task is not None and not self._task.is_done:
            raise RuntimeError("the service is running, or has not stopped yet")
        super().startService()
        self._task = self._runtime.start(self._run())

    def stopService(self) -> Deferred[Any]:
        """Cancel ``main``, and return a Deferred that fires once it has finished."""
        was_running = self.running
        super().stopService()
        if self._task is None:
            return succeed(None)
        if was_running:  # a second cancellation would interrupt the cleanup
            self._task.cancel()
        return Deferred.fromCoroutine(self._until_stopped(self._task))

    async def _until_stopped(self, task: Task[None]) -> None:
        text = "the service {name} is still running {seconds} s after its cancellation"
        warn = partial(self._runtime.log.warn, text, name=self._title, seconds=STUCK_SECONDS)
        timer = self._runtime.call_later(STUCK_SECONDS, warn)
        try:
            await task.wait()
        finally:
            timer.cancel()

    @property
    def _title(self) -> str:
        return self.name or str(getattr(self._main, "__qualname__", repr(self._main)))

    async def _run(self) -> None:
        is_in_service.set(True)
        try:
            await self._main(self._runtime.reactor, *self._arguments)
        except GeneratorExit:
            raise
        except BaseException as error:
            if self.running or not isinstance(error, CancelledError):
                name = self._title
                self._runtime.log.failure("the service {name} has failed", name=name)
                self._on_failure(f"the service {name} has failed: {type(error).__name__}: {error}")
