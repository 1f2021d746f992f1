"""Calls the program's storage, and tracks the calls that have not returned."""

from __future__ import annotations

import inspect
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping
from concurrent.futures import Future
from functools import partial
from typing import Any, NamedTuple, Protocol, TypeAlias, TypeVar

from uring.client.errors import InvalidType, InvalidValue
from uring.client.named_rings.backups.options import WRAPPED, backup_of, hides_backup
from uring.client.named_rings.errors import FilesInUse, StorageRefused
from uring.client.named_rings.storage.storage_links import StorageLink
from uring.client.problems import LOG_SECONDS, ProblemGroup
from uring.client.workers.channel import PIECE_BYTES_MAX, REASON_LENGTH
from uring.client.workers.errors import StepFailed
from uring.utils.runtime.base import Runtime, Task
from uring.utils.runtime.thread_pool import ReusedThreads

T = TypeVar("T")
Emit: TypeAlias = Callable[[bytes], Awaitable[None]]
HANGING_SECONDS = 6.0
"""How long a call may outlast its task before it is reported."""


class VnodeStorage(Protocol):
    """The three methods through which uring moves your data.

    In asyncio and Twisted, define them with ``async def``.  In blocking code, they run in uring's
    threads.  Calls for different vnodes can overlap, but a call never overlaps another call or a
    ``serving`` block of the same vnode.  uring never interrupts a call, and retries if one raises.

    Also define ``has_data(vnode)``, which returns whether the storage has any data of a vnode.  It
    keeps a worker from deleting data that its directory does not know, such as restored files.
    """

    def dump(self, vnode: int, /) -> Any:
        """Yield all data of ``vnode`` as pieces of bytes, each of at most 16 MiB."""

    def load(self, vnode: int, piece: bytes, /) -> Any:
        """Add a piece, exactly as :meth:`dump` has yielded it.  Return once it is durable."""

    def drop(self, vnode: int, /) -> Any:
        """Delete all data of ``vnode``, if there is any.  Return once that is durable."""


class BlockingStorage(Protocol):
    """A :class:`VnodeStorage` as type checkers see it in the blocking client.

    The results of ``load`` and ``drop`` are ignored.  Their type admits a count of rows or bytes,
    but not a coroutine.
    """

    def dump(self, vnode: int, /) -> Iterable[bytes | bytearray | memoryview]: ...

    def load(self, vnode: int, piece: bytes, /) -> int | None: ...

    def drop(self, vnode: int, /) -> int | None: ...


class Binding(NamedTuple):
    """The description of a worker that ``FolderStorage`` checks before the join."""

    ring: str
    worker: str
    directory: str | None
    has_copies: bool
    """Whether the directory says that the storage has vnodes which must not be lost."""
    link: StorageLink
    instance: str = ""
    """The directory's ID, if its storage is known to have recorded that."""


def check_storage(runtime: Runtime, storage: object) -> None:
    """Raise InvalidType unless this kind of client can call the methods of ``storage``."""
    if isinstance(storage, type):
        raise InvalidType(f"pass an instance of the storage, as in {storage.__name__}()")
    if hides_backup(storage):
        raise InvalidValue(WRAPPED)
    optional = ("has_data",) if hasattr(storage, "has_data") else ()
    for name in ("dump", "load", "drop", *optional):
        method = getattr(storage, name, None)
        title = f"{type(storage).__name__}.{name}"
        if not callable(method):
            raise InvalidType(
                f"a storage needs the methods dump, load and drop; {title} is missing"
            )
        is_generator = inspect.isgeneratorfunction(method) or inspect.isasyncgenfunction(method)
        is_async = inspect.iscoroutinefunction(method) or inspect.isasyncgenfunction(method)
        if runtime.has_blocking_work and is_async:
            raise InvalidType(f"{title} must not be `async def` with uring.client.sync")
        if name != "dump" and is_generator:
            raise InvalidType(f"{title} must not yield")
        if not runtime.has_blocking_work and inspect.isgeneratorfunction(method):
            raise InvalidType(f"{title} must be `async def`; or use uring.client.sync")


class Storage:
    """Runs each call as a task, whose error is a StepFailed.

    A call is never cancelled, because it might continue in a thread of its own.  Whoever waits for
    it can give up, but the vnode stays in :attr:`busy` until the call has returned.
    """

    def __init__(
        self, runtime: Runtime, storage: VnodeStorage, on_return: Callable[[int], None]
    ) -> None:
        self.busy: dict[int, str] = {}
        """The name of the running method, for each vnode that has one."""
        self.link = StorageLink(self.busy, is_direct=binder_of(storage) is not None)
        self.backup = backup_of(storage)
        self.before_call: Callable[[int], None] = lambda vnode: None
        self._runtime = runtime
        self._storage = storage
        self._on_return = on_return
        self._threads = ReusedThreads(lambda run: runtime.start_thread(run, lambda *ended: None))
        self._logged_at = -math.inf

    def dump(self, vnode: int, emit: Emit, on_end: Callable[[], None]) -> Task[None]:
        """Pass each piece to ``emit``, which ends the dump by raising StepFailed."""
        method = self._dump_blocking if self._runtime.has_blocking_work else self._dump
        return self._start("dump", vnode, partial(method, vnode, emit), on_end)

    def load(self, vnode: int, piece: bytes, on_end: Callable[[], None]) -> Task[None]:
        return self._start("load", vnode, partial(self._storage.load, vnode, piece), on_end)

    def finish_loading(self, vnode: int, on_end: Callable[[], None]) -> Task[None]:
        """Run the steps that the storage has left for after the vnode's last piece."""
        steps = self.link.last_steps.pop(vnode)

        def finish() -> None:
            for step in steps.values():
                step()

        call = finish if self._runtime.has_blocking_work else partial(self.in_thread, finish)
        return self._start("load", vnode, call, on_end)

    def drop(self, vnode: int, on_end: Callable[[], None]) -> Task[None]:
        self.link.last_steps.pop(vnode, None)
        return self._start("drop", vnode, partial(self._storage.drop, vnode), on_end)

    @property
    def can_find_data(self) -> bool:
        return hasattr(self._storage, "has_data")

    def has_data(self, vnode: int, on_end: Callable[[], None]) -> Task[bool]:
        return self._start("has_data", vnode, self._question(vnode), on_end)

    def _question(self, vnode: int) -> Callable[[], Any]:
        storage: Any = self._storage  # the protocol cannot declare an optional method
        return partial(storage.has_data, vnode)

    async def bind(self, binding: Binding) -> None:
        """Let one of uring's own storages refuse the worker."""
        if (bind := binder_of(self._storage)) is not None:
            await self.in_thread(partial(bind, binding))

    async def in_thread(self, function: Callable[[], T]) -> T:
        return await self._runtime.to_thread(function, self._threads.run)

    async def find_data(self, vnodes: Iterable[int]) -> list[int]:
        """Return the vnodes for which ``has_data`` is true.  No other call may start meanwhile."""
        if not self.can_find_data:
            return []
        return [vnode for vnode in vnodes if await self._run(self._question(vnode))]

    async def _run(self, call: Callable[[], Any]) -> Any:
        if self._runtime.has_blocking_work:
            return await self.in_thread(call)
        result = call()
        return await result if inspect.isawaitable(result) else result

    def _start(
        self, name: str, vnode: int, call: Callable[[], Any], on_end: Callable[[], None]
    ) -> Task[Any]:
        return self.occupy(name, vnode, partial(self._call, name, vnode, call), on_end)

    def occupy(
        self, name: str, vnode: int, work: Callable[[], Awaitable[T]], on_end: Callable[[], None]
    ) -> Task[T]:
        """Keep the vnode busy while ``work`` runs."""

        def ended() -> None:
            del self.busy[vnode]
            self._on_return(vnode)
            on_end()

        self.before_call(vnode)
        self.busy[vnode] = name
        return self._runtime.start(work(), ended)

    async def _call(self, name: str, vnode: int, call: Callable[[], Any]) -> Any:
        runtime = self._runtime
        try:
            result = await self._run(call)
            _check_finished(name, result)
            return result
        except (StepFailed, GeneratorExit):
            raise
        except StorageRefused as error:
            raise StepFailed(str(error)[:REASON_LENGTH]) from error
        except BaseException as error:
            if runtime.is_cancelling():
                raise
            if runtime.seconds() >= self._logged_at + LOG_SECONDS:
                self._logged_at = runtime.seconds()
                text = "the storage's {name} of vnode {vnode} has failed"
                runtime.log.failure(text, name=name, vnode=vnode)
            raise StepFailed(f"{name} has raised {error!r}"[:REASON_LENGTH]) from error

    async def _dump(self, vnode: int, emit: Emit) -> None:
        pieces = self._storage.dump(vnode)
        if not hasattr(pieces, "__aiter__"):
            getattr(pieces, "close", lambda: None)()
            raise StepFailed("dump must be an `async def` function that yields its pieces")
        try:
            async for piece in pieces:
                await emit(_checked(piece))
        finally:
            if hasattr(pieces, "aclose"):
                await pieces.aclose()

    def _dump_blocking(self, vnode: int, emit: Emit) -> None:
        """Run the whole generator in one thread, as a database cursor requires."""
        from uring.utils.runtime.threaded import run

        pieces: Iterable[object] = self._storage.dump(vnode)
        try:
            for piece in pieces:
                run(emit(_checked(piece)))
        finally:
            getattr(pieces, "close", lambda: None)()


def binder_of(storage: object) -> Callable[[Binding], None] | None:
    return getattr(storage, "_bind_to_ring_worker", None)


def quiet_check_of(error: BaseException | None) -> Callable[[], bool] | None:
    """Return :attr:`FilesInUse.is_quiet` if that is the cause, even behind a wrapper's error."""
    seen = set()
    while error is not None and id(error) not in seen:
        if isinstance(error, FilesInUse):
            return error.is_quiet
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return None


def _check_finished(name: str, result: object) -> None:
    """Raise StepFailed if a method has returned work that nobody runs, as through a decorator."""
    is_lazy = inspect.isgenerator(result) or inspect.isasyncgen(result)
    if is_lazy or inspect.isawaitable(result) or isinstance(result, Future):
        getattr(result, "close", lambda: None)()
        raise StepFailed(
            f"{name} has returned a {type(result).__name__}, so its work is not done; it must "
            "finish before it returns"
        )


def _checked(piece: object) -> bytes:
    if not isinstance(piece, bytes | bytearray | memoryview):
        raise StepFailed(f"dump must yield bytes, not {type(piece).__name__}")
    data = bytes(piece)
    if len(data) > PIECE_BYTES_MAX:
        raise StepFailed(
            f"dump has yielded a piece of {len(data)} bytes, which is too large; split the data "
            f"into pieces of at most {PIECE_BYTES_MAX >> 20} MiB"
        )
    return data


class HangingCalls:
    """Reports calls that outlast their task.  They prevent the retry that would reveal them."""

    def __init__(self, problems: ProblemGroup) -> None:
        self._problems = problems
        self._report_at: dict[int, float] = {}

    def review(self, calls: Mapping[int, str], now: float) -> float:
        """Note the method that still runs for each vnode.  Return when the next report is due."""
        for number in self._report_at.keys() - calls.keys():
            del self._report_at[number]
            self._problems.resolve(number)
        for number, method in calls.items():
            if self._report_at.setdefault(number, now + HANGING_SECONDS) <= now:
                self._report_at[number] = math.inf
                text = f"vnode {number}: {method} has not returned"
                self._problems.report(number, text)
        return min(self._report_at.values(), default=math.inf)

    def clear(self) -> None:
        for number in self._report_at:
            self._problems.resolve(number)
        self._report_at.clear()
