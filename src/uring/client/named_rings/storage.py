"""The interface between a worker and the program's storage, and the worker's calls of it.

A program implements :class:`VnodeStorage`.  :class:`Storage` calls its ``dump``, ``load``, ``drop``
and ``has_data``, and tracks the calls that have not returned.  A ``FolderStorage`` can do more,
such as loading from a backup, and offers that through a :class:`StorageLink`.
"""

import errno
import inspect
import math
import os
import shlex
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import contextmanager
from functools import partial
from typing import Any, NamedTuple, Protocol
from weakref import WeakValueDictionary

from uring.client.named_rings.errors import FilesInUse, StorageRefused
from uring.client.problems import LOG_SECONDS, ProblemGroup
from uring.client.workers.channel import PIECE_BYTES_MAX, REASON_LENGTH
from uring.client.workers.errors import StepFailed
from uring.core.recipes.rings.orders import Order
from uring.utils.runtime.base import Runtime, Task
from uring.utils.runtime.thread_pool import ReusedThreads

# -- loading from a backup -------------------------------------------------------------------------


class Load(NamedTuple):
    vnode: int
    token: int
    """The vnode's fencing token, which tells this load from an earlier one with an equal order."""
    order: Order


class BackupSource(Protocol):
    """Loads vnodes from the file backup, for a worker that carries out orders.

    All methods but :meth:`interrupt` block, and can raise BackupError or OSError.
    """

    def is_of_earlier_ring(self, lineages: frozenset[int]) -> bool:
        """Return whether the backup is from a ring of this name whose ID is not in ``lineages``."""

    def download(self, load: Load, upcoming: Sequence[Load], lineages: frozenset[int]) -> None:
        """Download and verify a vnode's files, without installing them.  A restart discards them.

        ``upcoming`` has the loads that will probably follow.  ``lineages`` has the IDs of the rings
        that this ring's data comes from.
        """

    def discard_download(self, vnode: int) -> None: ...

    def begin_swap(self, vnode: int, order: Order) -> None:
        """Record durably that the download will be installed.  An error leaves the files as is."""

    def finish_swap(self, vnode: int) -> None:
        """Durably set the vnode's files aside, and put the downloaded ones in their place.

        After LoadRefused, the vnode's files are unchanged.  After any other error, call this again.
        If a crash interrupts a swap, the storage finishes it before the worker joins again, or else
        lists it in :attr:`StorageLink.unfinished_swaps`.
        """

    def has_files(self) -> bool:
        """Return whether the worker's own storage has a file in any vnode."""

    def list_replaced(self) -> list[tuple[int, str]]:
        """Return the vnode and the name of each folder with files that a swap has set aside."""

    def delete_replaced(self, name: str) -> None: ...

    def interrupt(self) -> None:
        """Abort a call that hangs on the backup, by stopping the child process that reads it."""

    def close(self) -> None:
        """Free all resources, until the next call needs them.  No other call may be running."""


# -- how a FolderStorage finds the worker that calls it --------------------------------------------
#
# A program's wrapper may forward only the protocol's methods, recode the pieces, and use
# threads of its own.  Neither an attribute, a piece nor a context variable gets through that, so
# the process keeps a list of its workers.

_links: WeakValueDictionary[int, StorageLink] = WeakValueDictionary()


class HeldRoot(Protocol):
    """A storage's root folder, kept open to detect that it has been moved, replaced or deleted."""

    def is_replaced(self) -> bool: ...

    def mark(self) -> str: ...

    def close(self) -> None: ...


class StorageLink:
    """The state that a worker shares with its storage."""

    def __init__(self, busy: Mapping[int, str], is_direct: bool) -> None:
        self.busy = busy
        """For each vnode with a storage call in progress, the name of that method."""
        self.is_direct = is_direct
        """Whether the worker was given the ``FolderStorage`` itself, and not a wrapper around
        it."""
        self.last_steps: dict[int, dict[object, Callable[[], None]]] = {}
        """For each arriving vnode, the storage's checks to run once its last piece is loaded."""
        self.check: Callable[[], None] = lambda: None
        """A blocking function that raises OSError while the storage is unusable."""
        self.check_size: Callable[[int], None] = lambda size: None
        """A blocking function that raises Conflict if the data is from a ring of another size."""
        self.record_join: Callable[[int, str], bool] = lambda size, instance: False
        """A blocking function that writes the ring's size and the ID of the worker's directory into
        the storage's root folder, and returns whether it could."""
        self.before_creating: Callable[[int], None] = lambda vnode: None
        """Called in any thread before the storage creates a vnode's folder."""
        self.root: str | None = None
        """The folder that has the storage's data, if that is known."""
        self.hold_root: Callable[[], HeldRoot | None] = lambda: None
        """A blocking function that opens the root, so that the worker notices if it is replaced."""
        self.open_root: HeldRoot | None = None
        self.source: BackupSource | None = None
        self.unfinished_swaps: list[int] = []
        """The vnodes whose swap the storage could not finish before the worker's start."""

    @property
    def is_open(self) -> bool:
        return id(self) in _links

    def open(self) -> None:
        _links[id(self)] = self

    def close(self) -> None:
        _links.pop(id(self), None)
        if self.open_root is not None:
            self.open_root.close()
            self.open_root = None


def open_links() -> list[StorageLink]:
    # Unlike iterating, valuerefs() is safe while another thread adds a link.
    return [link for reference in _links.valuerefs() if (link := reference()) is not None]


def links_loading(vnode: int) -> list[StorageLink]:
    return [link for link in open_links() if link.busy.get(vnode) == "load"]


# -- calling the program's storage -----------------------------------------------------------------

type Emit = Callable[[bytes], Awaitable[None]]
HANGING_SECONDS = 6.0
"""How long a storage call may go on after its caller has given up, until it counts as a problem."""


class VnodeStorage(Protocol):
    """The methods through which uring moves your data.

    In asyncio and Twisted, define them with ``async def``.  In blocking code, they run in uring's
    threads.  Calls for different vnodes can overlap, but a call never overlaps another call or a
    ``serving`` block of the same vnode.  uring never interrupts a call, and retries if one raises.

    Also define ``has_data(vnode)``, which returns whether the storage has any data of a vnode.  It
    keeps a worker from deleting data that its directory does not know, such as restored files.
    Without it, a worker can join only a ring with ``hold=False``.

    uring calls ``drop`` before the first ``load`` of each transfer, and loads the pieces in the
    order in which they were dumped.  Async methods run in your event loop, so move slow work to a
    thread.  In blocking code, each ``dump`` stays in one thread from start to finish.  If ``dump``
    hangs, its vnode is unavailable until it returns.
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
    """Describes a worker to its ``FolderStorage``, which checks that they belong together."""

    ring: str
    worker: str
    directory: str | None
    has_copies: bool
    """Whether the directory says that the storage has vnodes which must not be lost."""
    link: StorageLink
    instance: str = ""
    """The random ID of the worker's directory, or "" until the storage's root has recorded it."""


class Storage:
    """Wraps the application's storage.  Each call runs as a task, which fails with StepFailed.

    A call is never cancelled, because it might continue in a thread of its own.  Whoever waits for
    it can give up, but the vnode stays in :attr:`busy` until the call has returned.
    """

    def __init__(
        self, runtime: Runtime, storage: VnodeStorage, on_return: Callable[[int], None]
    ) -> None:
        self.busy: dict[int, str] = {}
        """For each vnode with a storage call in progress, the name of that method."""
        self.link = StorageLink(self.busy, is_direct=binder_of(storage) is not None)
        self.before_call: Callable[[int], None] = lambda vnode: None
        self._runtime = runtime
        self._storage = storage
        self._on_return = on_return
        self._threads = ReusedThreads(lambda run: runtime.start_thread(run, lambda *ended: None))
        self._logged_at = -math.inf

    def dump(self, vnode: int, emit: Emit, on_end: Callable[[], None]) -> Task[None]:
        """Start a task that passes each piece of a vnode's data from the storage to ``emit``."""
        # ``emit`` can abort the dump by raising StepFailed.
        method = self._dump_blocking if self._runtime.has_blocking_work else self._dump
        return self._start("dump", vnode, partial(method, vnode, emit), on_end)

    def load(self, vnode: int, piece: bytes, on_end: Callable[[], None]) -> Task[None]:
        return self._start("load", vnode, partial(self._storage.load, vnode, piece), on_end)

    def finish_loading(self, vnode: int, on_end: Callable[[], None]) -> Task[None]:
        """Start a task in which the storage verifies a vnode whose last piece has been loaded."""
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
        """Tell a ``FolderStorage`` which worker uses it.  It raises if it is another worker's."""
        if (bind := binder_of(self._storage)) is not None:
            await self.in_thread(partial(bind, binding))

    async def in_thread[T](self, function: Callable[[], T]) -> T:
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

    def occupy[T](
        self, name: str, vnode: int, work: Callable[[], Awaitable[T]], on_end: Callable[[], None]
    ) -> Task[T]:
        """Run ``work`` as a task, during which the vnode is busy with a storage call ``name``."""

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
        except StepFailed, GeneratorExit:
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
        """Pass each piece of a vnode to ``emit``, from a storage whose ``dump`` blocks."""
        from uring.utils.runtime.threaded import run

        # The whole generator runs in this one thread, as a database cursor requires.
        pieces: Iterable[object] = self._storage.dump(vnode)
        try:
            for piece in pieces:
                run(emit(_checked(piece)))
        finally:
            getattr(pieces, "close", lambda: None)()


def binder_of(storage: object) -> Callable[[Binding], None] | None:
    return getattr(storage, "_bind_to_ring_worker", None)


def quiet_check_of(error: BaseException | None) -> Callable[[], bool] | None:
    """If writes to a vnode's files caused ``error``, return a test of whether they have stopped."""
    seen = set()
    while error is not None and id(error) not in seen:
        if isinstance(error, FilesInUse):
            return error.is_quiet
        seen.add(id(error))
        error = error.__cause__ or error.__context__
    return None


def _check_finished(name: str, result: object) -> None:
    """Raise StepFailed if a storage method has returned a generator or an awaitable."""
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
    """Reports storage calls that never return, and would otherwise block their vnodes silently."""

    def __init__(self, problems: ProblemGroup) -> None:
        self._problems = problems
        self._report_at: dict[int, float] = {}

    def review(self, calls: Mapping[int, str], now: float) -> float:
        """Report the running storage ``calls`` that take too long.  Return when to recheck."""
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


# -- folders that the worker may not use -----------------------------------------------------------

_DENIED = (errno.EACCES, errno.EPERM, errno.EROFS)


def is_denied(folder: str) -> bool:
    """Return whether this process lacks access to the folder.  False if it does not exist."""
    try:
        os.stat(folder)
    except OSError as error:
        return error.errno in _DENIED
    is_effective = os.access in os.supports_effective_ids
    mode = os.R_OK | os.W_OK | os.X_OK
    return not os.access(folder, mode, effective_ids=is_effective) and os.path.exists(folder)


def permission_advice(folder: str) -> str:
    path = shlex.quote(folder)
    creation = "" if os.path.exists(folder) else f"mkdir -p {path} && "
    return (
        "the worker's user needs permission to reach, read and write its folder.  If the volume is "
        "read-only, mount it for writing.  Otherwise, run as root: "
        f"{creation}chown -RH {os.geteuid()} {path} && chmod -R u+rwX {path}"
    )


@contextmanager
def explaining_denial(folder: str | None) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if folder is None or error.errno not in _DENIED:
            raise
        raise OSError(error.errno, f"{error.strerror}: {permission_advice(folder)}") from error
