"""The abstract interface to an event loop: time, futures, tasks, threads and connections.

Code that uses a runtime must allow for these differences between the implementations:

- A task may start immediately (Twisted) or later.  If it is cancelled early, it may never start.
- A waiter may resume inside the call that wakes it (Twisted) or later, and may be cancelled in
  between.  So keep results in shared state, and use a :class:`Condition` only to signal that the
  state has changed.
- ``runtime.Cancelled`` is an Exception in Twisted, and a BaseException elsewhere.
"""

import contextvars
import inspect
import os
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Generator, Hashable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any, Protocol

from uring.utils.runtime.network import Network
from uring.utils.runtime.thread_pool import InThread

type Ended = Callable[[Any, BaseException | None], None]
"""A completion callback, called with the work's result and its exception (None on success)."""

_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


def monotonic() -> float:
    """Read a monotonic clock that, on Linux, keeps counting while the machine is suspended.

    Unlike ``time.monotonic``, it is not frozen by freezegun.
    """
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


class Cancellable(Protocol):
    def cancel(self) -> object:
        """Cancel the timer or task.  Do nothing if it has already finished."""


class Future[T](Protocol):
    """A pending result with a single waiter.  Cancelling the waiter cancels the future."""

    def done(self) -> bool: ...
    def cancel(self) -> object: ...
    def set_result(self, result: T, /) -> None: ...
    def set_exception(self, error: BaseException, /) -> None: ...
    def add_done_callback(self, callback: Callable[[Any], object], /) -> None: ...
    def __await__(self) -> Generator[Any, Any, T]: ...


class Holder(Protocol):
    """The object that a user's function receives: a partition, a leadership or a scheduled run."""

    async def _in_thread[T](self, function: Callable[[], T]) -> T: ...


class Log(Protocol):
    """A subset of ``twisted.logger.Logger``, used as ``log.info("{name} is free", name=name)``."""

    def debug(self, text: str, /, **fields: Any) -> None: ...
    def info(self, text: str, /, **fields: Any) -> None: ...
    def warn(self, text: str, /, **fields: Any) -> None: ...
    def error(self, text: str, /, **fields: Any) -> None: ...
    def failure(self, text: str, /, **fields: Any) -> None:
        """Log the exception that is being handled."""


class Condition:
    """Wakes any number of waiters when some state has changed."""

    __slots__ = ("_runtime", "_waiters")

    def __init__(self, runtime: Runtime) -> None:
        self._runtime = runtime
        self._waiters: dict[Future[None], None] = {}

    def notify(self) -> None:
        if self._waiters:
            waiters, self._waiters = self._waiters, {}
            for waiter in waiters:
                resolve(waiter, None)

    async def wait(self, timeout: float | None = None) -> None:
        """Wait for the next :meth:`notify`, or until ``timeout`` seconds have passed."""
        waiter: Future[None] = self._runtime.future()
        self._waiters[waiter] = None
        timer = None
        if timeout is not None:
            timer = self._runtime.call_later(timeout, partial(resolve, waiter, None))
        try:
            await waiter
        finally:
            self._waiters.pop(waiter, None)
            if timer is not None:
                timer.cancel()

    async def until(self, holds: Callable[[], object], timeout: float | None = None) -> bool:
        """Wait until ``holds()`` is true.  Return False if ``timeout`` seconds pass first."""
        deadline = None if timeout is None else self._runtime.seconds() + timeout
        while not holds():
            left = None if deadline is None else deadline - self._runtime.seconds()
            if left is not None and left <= 0:
                return False
            await self.wait(left)
        return True


class Task[T]:
    """A coroutine that runs in the background; see :meth:`Runtime.start`."""

    __slots__ = ("_cancel", "_ended", "_on_end", "_result", "_runtime", "error", "is_done")

    def __init__(
        self, runtime: Runtime, work: Awaitable[T], on_end: Callable[[], object] | None = None
    ) -> None:
        self.is_done = False
        self.error: BaseException | None = None
        self._runtime = runtime
        self._result: Any = None
        self._ended = Condition(runtime)
        self._on_end = on_end
        self._cancel = runtime.drive(work, self._end)

    def _end(self, result: Any, error: BaseException | None) -> None:
        self.is_done = True
        self._result = result
        self.error = error
        self._ended.notify()
        if self._on_end is not None:
            self._on_end()

    @property
    def is_cancelled(self) -> bool:
        """Whether the task finished by being cancelled."""
        return isinstance(self.error, self._runtime.Cancelled)

    def cancel(self) -> None:
        if not self.is_done:
            self._cancel()

    def result(self) -> T:
        """Return the result of the finished task, or raise its exception."""
        if self.error is not None:
            raise self.error
        return self._result

    async def wait(self, timeout: float | None = None) -> bool:
        """Wait up to ``timeout`` seconds for the task, and return whether it has finished.

        Cancelling the wait does not cancel the task.
        """
        return await self._ended.until(lambda: self.is_done, timeout)

    async def join(self) -> T:
        """Wait for the task's result.

        If the caller is cancelled, cancel the task too, and re-raise once the task has finished.
        """
        return await self.outlast(self.cancel)

    async def finish(self) -> T:
        """Wait for the task's result.

        If the caller is cancelled, let the task run to completion, and only then re-raise.
        """
        return await self.outlast(lambda: None)

    async def outlast(self, on_cancel: Callable[[], None]) -> T:
        """Wait for the task's result.

        If the caller is cancelled, call ``on_cancel``, and re-raise once the task has finished.
        """
        await self.until_done(on_cancel)
        return self.result()

    async def until_done(self, on_cancel: Callable[[], None]) -> None:
        """Like :meth:`outlast`, but raise only the caller's cancellation, and never the task's."""
        try:
            await self.wait()
        except self._runtime.Cancelled:
            on_cancel()
            with self._runtime.shielded():
                while not self.is_done:
                    try:
                        await self.wait()
                    except self._runtime.Cancelled:
                        on_cancel()
            raise


class Runtime(ABC):
    """The abstract base class of the event loop adapters.

    Only ``seconds`` and the function that ``threadsafe`` returns may be called from other threads.
    """

    Cancelled: type[BaseException]
    log: Log
    seconds: Callable[[], float] = staticmethod(monotonic)
    wall_time: Callable[[], float] = staticmethod(lambda: time.time())
    """Reads the machine's wall clock, which may be wrong and may jump."""
    random_bytes: Callable[[int], bytes] = staticmethod(os.urandom)
    has_one_loop = False
    """True if the process has only one loop, so that :meth:`threadsafe` works in any thread."""
    has_processes = True
    """Whether the client may start helper subprocesses.  False if the clock is simulated."""
    has_blocking_work = False
    """If True, :meth:`call_work` runs user functions in a thread, because they block."""

    @abstractmethod
    def call_later(self, seconds: float, function: Callable[[], object]) -> Cancellable: ...

    @abstractmethod
    def call_soon(self, function: Callable[[], object]) -> None:
        """Call ``function`` after all callbacks that are already ready to run."""

    @abstractmethod
    def threadsafe(self) -> Callable[[Callable[[], object]], None]:
        """Return a function that other threads can use to schedule a callback in this loop."""

    @abstractmethod
    def future(self) -> Future[Any]: ...

    @abstractmethod
    def drive(self, work: Awaitable[Any], ended: Ended) -> Callable[[], object]:
        """Run ``work``, and call ``ended`` when it finishes.  Return a function that cancels it."""

    @abstractmethod
    def add_reader(self, descriptor: int, read: Callable[[], None]) -> Callable[[], object]:
        """Call ``read`` whenever ``descriptor`` is readable.

        Return a function that removes the reader.
        """

    @abstractmethod
    def network(self, ca: str | None, certificate: tuple[str, str] | None = None) -> Network:
        """Return a factory for connections with the given TLS settings.

        ``ca`` is the file of trusted CAs.  ``certificate`` holds the paths of the client's
        certificate and key.
        """

    @abstractmethod
    def stopped_by_sigterm(self, stop: Callable[[], None]) -> AbstractContextManager[None]:
        """Return a context manager that calls ``stop`` on SIGTERM.

        The process does not exit until the ``with`` block has finished.  Enter the block before the
        coroutine's first ``await``, because the rest of the coroutine may run in a thread that
        cannot install signal handlers.
        """

    def uniform(self, low: float, high: float) -> float:
        """Return a random number between ``low`` and ``high``.  This is thread-safe."""
        return low + (high - low) * int.from_bytes(self.random_bytes(4)) / 2**32

    def current_loop(self) -> Hashable:
        """Return an identifier of the running loop.  Each loop needs its own connections."""
        return None

    def has_ended(self, loop: Hashable) -> bool:
        """Return whether ``loop``, from :meth:`current_loop`, will never run again."""
        return False

    def run_in(self, loop: Hashable, work: Callable[[], Awaitable[None]]) -> None:
        """Start ``work`` in ``loop``, which is a result of :meth:`current_loop`.

        Any thread may call this method.  Only the blocking client's runtime waits for the work to
        finish.
        """
        self.threadsafe()(lambda: self.spawn(work()))

    def at_end(self, close: Callable[[], Awaitable[None]]) -> object:
        """Arrange for ``close()`` to be awaited when the loop shuts down, if that is possible.

        Keep a reference to the returned object, because ``close()`` may also be awaited when that
        object is garbage collected.
        """
        return None

    def shielded(self) -> AbstractContextManager[Any]:
        """Return a context manager that protects the current task from repeated cancellation."""
        return nullcontext()

    def interrupt_on(self, loss: Future[Any]) -> Callable[[], bool]:
        """Cancel the current task when the future ``loss`` resolves, if the framework has tasks.

        Return a function that stops watching ``loss``.  That function returns True if the task was
        cancelled because of ``loss`` and for no other reason.
        """
        return lambda: False

    def is_cancelling(self) -> bool:
        """Return whether the current task is being cancelled.

        If so, the task must not replace the cancellation with another exception.
        """
        return False

    def check_blocking(self, function: object) -> None:
        """Raise TypeError unless ``function`` can be called in a thread."""
        Runtime.check_work(self, function)
        if inspect.iscoroutinefunction(function):
            raise TypeError(f"{function!r} must be an ordinary function, not `async def`")

    def check_work(self, work: object) -> None:
        """Raise TypeError unless ``work`` is a function that :meth:`call_work` can call."""
        if not callable(work):
            if hasattr(work, "cr_frame"):
                work.close()  # type: ignore[attr-defined]
            raise TypeError(f"pass the function itself, as in run(work), and not {work!r}")

    def call_work(self, work: Callable[..., Any], holder: Holder) -> Awaitable[Any]:
        """Call the user's function with ``holder``, and return an awaitable for its result."""
        running = work(holder)
        if not hasattr(running, "__await__"):
            raise TypeError(
                f"{work!r} must be an `async def` function; run blocking code with `await "
                "to_thread(...)` within one, or use uring.client.sync"
            )
        return running

    def start[T](self, work: Awaitable[T], on_end: Callable[[], object] | None = None) -> Task[T]:
        """Start ``work`` as a task.  The caller is responsible for checking its result or error."""
        return Task(self, work, on_end)

    def spawn(self, work: Awaitable[Any]) -> Cancellable:
        """Start fire-and-forget work, and log its exception if it fails."""

        def ended(result: Any, error: BaseException | None) -> None:
            if error is not None and not isinstance(error, self.Cancelled | GeneratorExit):
                self.log_error("a client task failed", error)

        return _Cancel(self.drive(work, ended))

    def log_error(self, text: str, error: BaseException, **fields: Any) -> None:
        """Log an exception with its traceback."""
        try:
            raise error
        except BaseException:
            self.log.failure(text, **fields)

    async def sleep(self, seconds: float) -> None:
        await Condition(self).wait(max(0.0, seconds))

    async def timeout[T](self, seconds: float, work: Awaitable[T]) -> T:
        """Await ``work``, but cancel it and raise TimeoutError after ``seconds``."""
        task = self.start(work)
        is_late = False

        def expire() -> None:
            nonlocal is_late
            is_late = True
            task.cancel()

        timer = self.call_later(seconds, expire)
        try:
            await task.wait()
        except self.Cancelled:
            task.cancel()
            raise
        finally:
            timer.cancel()
        if is_late and task.is_cancelled:
            raise TimeoutError(f"no answer in {seconds:.3g} s")
        return task.result()

    def start_thread(
        self, function: Callable[[], Any], ended: Ended, start: InThread | None = None
    ) -> None:
        """Call ``function`` in its own thread, and then call ``ended`` in the loop.

        The number of threads is deliberately unlimited.  With a bounded pool, a job could hold a
        lock or a partition while it waits for a free thread, and make no progress.
        """
        in_loop = self.threadsafe()
        context = contextvars.copy_context()

        def run() -> None:
            try:
                in_loop(partial(ended, context.run(function), None))
            except BaseException as error:
                in_loop(partial(ended, None, error))

        (start or self._run_in_thread)(run)

    def _run_in_thread(self, run: Callable[[], None]) -> None:
        threading.Thread(target=run, name="uring-work", daemon=True).start()

    async def to_thread[T](
        self,
        function: Callable[[], T],
        start: InThread | None = None,
        is_written_off: Callable[[], bool] = lambda: False,
    ) -> T:
        """Call ``function`` in a thread.

        Cancellation is deferred until the function returns, unless ``is_written_off()`` is True.
        """
        outcome: list[Any] = []
        changed = Condition(self)

        def ended(result: Any, error: BaseException | None) -> None:
            outcome.extend((result, error))
            changed.notify()

        self.start_thread(function, ended, start)
        cancelled: BaseException | None = None
        while not outcome:
            try:
                await changed.wait()
            except self.Cancelled as error:
                if is_written_off():
                    raise
                cancelled = error
        failure: BaseException | None = outcome[1] or cancelled
        if failure is not None:
            raise failure
        return outcome[0]


class _Cancel:
    def __init__(self, cancel: Callable[[], object]) -> None:
        self.cancel = cancel


def resolve[T](future: Future[T], result: T) -> None:
    """Set the future's result, unless it is already done or cancelled."""
    if not future.done():
        future.set_result(result)
