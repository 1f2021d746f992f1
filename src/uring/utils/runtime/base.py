"""The interface of an event loop: time, futures, tasks, threads and connections.

Code that uses it must be correct in all runtimes:

- A task may begin at once (Twisted) or later, and one that is cancelled early may never begin.
- A waiter may continue within the call that wakes it (Twisted) or later, and may be cancelled in
  between.  So keep results in a state, and use a :class:`Condition` only to say that it changed.
- ``runtime.Cancelled`` is an Exception in Twisted, and a BaseException elsewhere.
"""

from __future__ import annotations

import contextvars
import inspect
import os
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Generator, Hashable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeAlias, TypeVar

from uring.utils.runtime.thread_pool import InThread

if TYPE_CHECKING:
    from uring.utils.runtime.network import Network

T = TypeVar("T")
Ended: TypeAlias = Callable[[Any, BaseException | None], None]
"""Gets the result of some work, or its error."""

_CLOCK = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", None))


def monotonic() -> float:
    """Read a monotonic clock, which on Linux also counts while the machine sleeps.

    Unlike ``time.monotonic``, it is not frozen by freezegun.
    """
    return time.monotonic() if _CLOCK is None else time.clock_gettime(_CLOCK)


class Cancellable(Protocol):
    def cancel(self) -> object:
        """Cancel the timer or task; do nothing if it has ended."""


class Future(Protocol[T]):
    """A result for one waiter.  Cancelling the waiter cancels the future."""

    def done(self) -> bool: ...
    def cancel(self) -> object: ...
    def set_result(self, result: T, /) -> None: ...
    def set_exception(self, error: BaseException, /) -> None: ...
    def add_done_callback(self, callback: Callable[[Any], object], /) -> None: ...
    def __await__(self) -> Generator[Any, Any, T]: ...


class Holder(Protocol):
    """A partition, a leadership or a run of a schedule."""

    async def _in_thread(self, function: Callable[[], T]) -> T: ...


class Log(Protocol):
    """A part of ``twisted.logger.Logger``: ``log.info("{name} is free", name=name)``."""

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
        """Wait for the next :meth:`notify`, but for at most ``timeout`` seconds."""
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
        """Wait until ``holds()`` is true, or for ``timeout`` seconds; return whether it is."""
        deadline = None if timeout is None else self._runtime.seconds() + timeout
        while not holds():
            left = None if deadline is None else deadline - self._runtime.seconds()
            if left is not None and left <= 0:
                return False
            await self.wait(left)
        return True


class Task(Generic[T]):
    """Work that runs by itself; see :meth:`Runtime.start`."""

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
        """Whether the work has ended by a cancellation."""
        return isinstance(self.error, self._runtime.Cancelled)

    def cancel(self) -> None:
        if not self.is_done:
            self._cancel()

    def result(self) -> T:
        """Return the result of work that has ended, or raise its error."""
        if self.error is not None:
            raise self.error
        return self._result

    async def wait(self, timeout: float | None = None) -> bool:
        """Wait for the end; return whether it has come.  A cancellation leaves the task alone."""
        return await self._ended.until(lambda: self.is_done, timeout)

    async def join(self) -> T:
        """Return the result.  A cancellation is passed on, and raised when the work has ended."""
        return await self._outlast(self.cancel)

    async def finish(self) -> T:
        """Return the result.  A cancellation is only raised, when the work has ended by itself."""
        return await self._outlast(lambda: None)

    async def _outlast(self, on_cancel: Callable[[], None]) -> T:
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
        return self.result()


class Runtime(ABC):
    """An event loop.  Only ``seconds`` and the result of ``threadsafe`` work in other threads."""

    Cancelled: type[BaseException]
    log: Log
    seconds: Callable[[], float] = staticmethod(monotonic)
    wall_time: Callable[[], float] = staticmethod(lambda: time.time())
    """Reads the clock of the machine, which can be wrong, and can jump."""
    random_bytes: Callable[[int], bytes] = staticmethod(os.urandom)
    has_one_loop = False
    """Whether ``threadsafe`` itself can be called in any thread."""
    has_processes = True
    """False if time is only simulated, so that there can be no witness."""
    has_blocking_work = False
    """Whether :meth:`call_work` needs a thread."""

    @abstractmethod
    def call_later(self, seconds: float, function: Callable[[], object]) -> Cancellable: ...

    @abstractmethod
    def call_soon(self, function: Callable[[], object]) -> None:
        """Call ``function`` after everything that is ready to run now."""

    @abstractmethod
    def threadsafe(self) -> Callable[[Callable[[], object]], None]:
        """Return a function by which other threads can let this loop call something."""

    @abstractmethod
    def future(self) -> Future[Any]: ...

    @abstractmethod
    def drive(self, work: Awaitable[Any], ended: Ended) -> Callable[[], object]:
        """Run ``work``, and then call ``ended``.  Return a function that cancels it."""

    @abstractmethod
    def add_reader(self, descriptor: int, read: Callable[[], None]) -> Callable[[], object]:
        """Call ``read`` whenever the descriptor is readable.  Return a function that ends this."""

    @abstractmethod
    def network(self, ca: str | None, certificate: tuple[str, str] | None = None) -> Network:
        """Return a network that trusts the authorities in ``ca``, and presents ``certificate``."""

    @abstractmethod
    def stopped_by_sigterm(self, stop: Callable[[], None]) -> AbstractContextManager[None]:
        """Call ``stop`` when the process is asked to end, which then waits for the block.

        Enter it before the first ``await`` of a call, while that is in the thread of the caller.
        """

    def uniform(self, low: float, high: float) -> float:
        """Return a random number between ``low`` and ``high``.  This works in any thread."""
        return low + (high - low) * int.from_bytes(self.random_bytes(4)) / 2**32

    def current_loop(self) -> Hashable:
        """Identify the loop that runs now: each needs connections of its own."""
        return None

    def has_ended(self, loop: Hashable) -> bool:
        """Tell whether a result of :meth:`current_loop` will never run again."""
        return False

    def run_in(self, loop: Hashable, work: Callable[[], Awaitable[None]]) -> None:
        """Start ``work`` in a result of :meth:`current_loop`, from any thread.

        Only the blocking runtime waits for its end.
        """
        self.threadsafe()(lambda: self.spawn(work()))

    def at_end(self, close: Callable[[], Awaitable[None]]) -> object:
        """Await ``close()`` when the loop ends, or when the result is garbage, if possible."""
        return None

    def shielded(self) -> AbstractContextManager[Any]:
        """Keep a framework from cancelling the present task again and again within the block."""
        return nullcontext()

    def interrupt_on(self, loss: Future[Any]) -> Callable[[], bool]:
        """Cancel the present task when ``loss`` has a result, if the framework has tasks.

        Return a function that ends this, and tells whether the task was cancelled only for it.
        """
        return lambda: False

    def is_cancelling(self) -> bool:
        """Tell whether the present task must end by a cancellation, and not by another error."""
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
        """Call a function of the user with ``holder``; return what waits for its end."""
        running = work(holder)
        if not hasattr(running, "__await__"):
            raise TypeError(
                f"{work!r} must be an `async def` function; run blocking code with `await "
                "to_thread(...)` within one, or use uring.client.sync"
            )
        return running

    def start(self, work: Awaitable[T], on_end: Callable[[], object] | None = None) -> Task[T]:
        """Start work whose result or error the caller will look at."""
        return Task(self, work, on_end)

    def spawn(self, work: Awaitable[Any]) -> Cancellable:
        """Start work that nobody waits for; log it if it fails."""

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

    async def timeout(self, seconds: float, work: Awaitable[T]) -> T:
        """Await ``work``; after ``seconds``, cancel it, and raise TimeoutError."""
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
        """Call ``function`` in a thread of its own, and then ``ended`` in the loop.

        There is no limit: work that waits for a free thread would hold a lock, and do nothing.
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

    async def to_thread(self, function: Callable[[], T], start: InThread | None = None) -> T:
        """Call ``function`` in a thread.  A cancellation is raised only after it has ended."""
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
                cancelled = error
        failure: BaseException | None = outcome[1] or cancelled
        if failure is not None:
            raise failure
        return outcome[0]


class _Cancel:
    def __init__(self, cancel: Callable[[], object]) -> None:
        self.cancel = cancel


def resolve(future: Future[T], result: T) -> None:
    """Give ``future`` its result, unless it has one, or was cancelled."""
    if not future.done():
        future.set_result(result)
