"""The interface of a place that holds a backup, and its implementation for a folder.

Only a :class:`Store` calls the file system or S3 for a backup.  ``bucket_store.py`` has the other
implementation, and ``location.py`` chooses between the two.
"""

import errno
import math
import os
import stat
import tempfile
import threading
from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Protocol

from uring.client.named_rings.errors import BackupError, Overtaken, VolumeFull, shown
from uring.core.recipes.rings.fields import SIZE_MAX
from uring.utils.system.durable_files import STAGED_SUFFIX, sync, sync_directory

# -- the interface ---------------------------------------------------------------------------------


class Staging(Protocol):
    """Collects a manifest and its new chunks until it is published.  Methods raise BackupError."""

    def add_chunk(self, name: str, data: bytes) -> None: ...

    def add_manifest(self, name: str, data: bytes) -> None: ...

    def publish(self) -> None:
        """Create the manifest, once its chunks are durable.  Raises Overtaken if it exists."""

    def discard(self) -> None: ...


class Store(ABC):
    """A folder or a bucket.  Names are relative, with "/".  Any thread can call the methods.

    They raise FileNotFoundError only if the name certainly does not exist, so that an outage never
    looks like damage.  Other failures raise BackupError or OSError.
    """

    is_remote = False
    """Whether the store is a bucket, where each request takes time and costs money."""
    has_late_writes = False
    """Whether a write that has timed out can still take effect, at any later time."""
    remember_seconds = 0.0
    """How long a vnode's owner may cache a listing or a manifest from this store."""
    prune_seconds = 0.0
    """The seconds between two prunings of a changing vnode.  0 means after each new manifest."""
    page_names = math.inf
    """The most names that one listing request returns."""
    advice: str
    """The advice for the operator in an error message, if the backup is not found."""

    def __init__(self, location: str, heartbeat: Callable[[], None], threads: int) -> None:
        self.location = location
        self.heartbeat = heartbeat
        # Its size also bounds the memory for chunks.
        self.transfers = Pool(threads, heartbeat, backlog=threads // 2)
        """The thread pool that reads, writes and deletes single files of the backup."""
        # These wait for transfers, so they need a pool of their own.
        self.tasks = Pool(threads, heartbeat, backlog=threads // 2)
        """The thread pool for jobs that cover a whole vnode, such as a download."""
        self.cleanups = Pool(threads // 4, heartbeat, backlog=SIZE_MAX)
        """The threads for pruning, which nothing waits for."""

    def path_of(self, name: str) -> str:
        return f"{self.location}/{name}"

    @abstractmethod
    def list(self, folder: str = "") -> list[str]:
        """Return a folder's entries.  Those that appear or vanish meanwhile can be missing."""

    @abstractmethod
    def read(self, name: str) -> bytes: ...

    @abstractmethod
    def modified_at(self, name: str) -> float: ...

    @abstractmethod
    def write(self, name: str, data: bytes) -> None:
        """Replace a file atomically and durably."""

    @abstractmethod
    def create(self, name: str, data: bytes) -> bool:
        """Like :meth:`write`, but return False if somebody else has created the file."""

    @abstractmethod
    def delete(self, name: str) -> None:
        """Delete a file, if it exists."""

    @abstractmethod
    def sync(self, folder: str) -> None:
        """Make the changes in a folder durable."""

    @abstractmethod
    def stage(self, folder: str, number: int) -> Staging: ...

    @abstractmethod
    def check_publishing(self) -> None:
        """Raise BackupError unless the store can create a file only if it does not exist yet."""


# -- a folder, which publishes with link() ---------------------------------------------------------

_NO_LINKS = (errno.EPERM, errno.ENOSYS, errno.EOPNOTSUPP, errno.ENOTSUP, errno.EMLINK, errno.EXDEV)
_FREE_SPACE = "free some space there, or lower backup_keep"
_GRANT_ACCESS = "let the workers' user write there"
_ADVICE = {
    errno.ENOSPC: _FREE_SPACE,
    errno.EDQUOT: _FREE_SPACE,
    errno.EROFS: "mount it for writing",
    errno.EACCES: _GRANT_ACCESS,
    errno.EPERM: _GRANT_ACCESS,
}


class FolderStore(Store):
    advice = "check that it is mounted"

    def __init__(self, location: str, heartbeat: Callable[[], None]) -> None:
        # Without threads, the heartbeats stop if a mount hangs.
        super().__init__(location, heartbeat, threads=0)
        self._has_links = False

    def list(self, folder: str = "") -> list[str]:
        with suppress(FileNotFoundError), self._reading():
            return os.listdir(self.path_of(folder))
        return []

    def read(self, name: str) -> bytes:
        with self._reading(), open(self.path_of(name), "rb", buffering=0) as file:
            return file.readall()

    def modified_at(self, name: str) -> float:
        return os.path.getmtime(self.path_of(name))

    def write(self, name: str, data: bytes) -> None:
        path = self.path_of(name)
        with self._staged(data) as staged:
            with suppress(OSError):  # a command may run as root, unlike the workers
                previous = os.stat(path)
                os.chmod(staged, stat.S_IMODE(previous.st_mode))
                os.chown(staged, previous.st_uid, previous.st_gid)
            _sync_file(staged)
            os.replace(staged, path)
            sync_directory(os.path.dirname(path))

    def create(self, name: str, data: bytes) -> bool:
        path = self.path_of(name)
        with self._staged(data) as staged, suppress(FileExistsError):
            _sync_file(staged)
            self._link(staged, path)
            sync_directory(os.path.dirname(path))
            return True
        return False

    def delete(self, name: str) -> None:
        with _writing_to(self.location), suppress(FileNotFoundError):
            os.unlink(self.path_of(name))

    def sync(self, folder: str) -> None:
        sync_directory(self.path_of(folder))

    def stage(self, folder: str, number: int) -> Staging:
        return FolderStaging(self, folder, number)

    def check_publishing(self) -> None:
        if not self._has_links:
            with self._staged(b"") as staged:
                self._link(staged, staged + STAGED_SUFFIX)
                os.unlink(staged + STAGED_SUFFIX)
            self._has_links = True

    @contextmanager
    def _reading(self) -> Iterator[None]:
        try:
            yield
        except FileNotFoundError, NotADirectoryError:
            if os.path.isdir(self.location):
                raise
            raise BackupError(
                f"the folder {shown(self.location)} does not exist; mount it, or correct the "
                "path.  uring never creates it"
            ) from None

    @contextmanager
    def _staged(self, data: bytes) -> Iterator[str]:
        with _writing_to(self.location):
            path = _write_staged(self.location, ".", data)
            try:
                yield path
            finally:
                Path(path).unlink(missing_ok=True)

    def _link(self, source: str, target: str) -> None:
        try:
            os.link(source, target)
        except OSError as error:
            if error.errno not in _NO_LINKS:
                raise
            raise BackupError(
                f"{shown(self.location)} has no hard links ({error.strerror}); use a file system "
                "that has them, such as NFS or ext4"
            ) from error


class FolderStaging:
    """Stages a pass in temporary files.  If another worker deletes them, publishing fails."""

    def __init__(self, store: FolderStore, folder: str, number: int) -> None:
        self._store = store
        self._path = store.path_of(folder)
        self._number = number
        self._staged: dict[str, str] = {}
        """The temporary path of each staged chunk, and lastly the manifest, by its final name."""

    def add_chunk(self, name: str, data: bytes) -> None:
        self._staged[name] = self._write(data)

    def add_manifest(self, name: str, data: bytes) -> None:
        self._staged[name] = self._write(data)
        # Syncing after all writes lets the file system commit them together.
        for path in self._staged.values():
            with self._competing():
                _sync_file(path)
            self._store.heartbeat()

    def publish(self) -> None:
        *chunks, manifest = self._staged
        with self._competing():
            for name in chunks:
                os.rename(self._staged[name], os.path.join(self._path, name))
                self._store.heartbeat()
            sync_directory(self._path)
            os.link(self._staged[manifest], os.path.join(self._path, manifest))
            sync_directory(self._path)

    def discard(self) -> None:
        for path in self._staged.values():
            with suppress(OSError):  # a later pruning deletes it
                os.unlink(path)

    @contextmanager
    def _competing(self) -> Iterator[None]:
        with _writing_to(self._store.location):
            try:
                yield
            except FileExistsError, FileNotFoundError:
                raise Overtaken from None

    def _write(self, data: bytes) -> str:
        with _writing_to(self._store.location):
            if self._number == 1 and not self._staged:
                Path(self._path).mkdir(0o700, exist_ok=True)
                sync_directory(self._store.location)
            return _write_staged(self._path, f"{self._number}-", data)


@contextmanager
def _writing_to(backup: str) -> Iterator[None]:
    """Turn an OSError into a BackupError that names the backup, not the worker's own disk."""
    try:
        yield
    except OSError as error:
        advice = _ADVICE.get(error.errno or 0, "check its volume")
        reason = error.strerror or error
        kind = VolumeFull if advice == _FREE_SPACE else BackupError
        raise kind(f"{shown(backup)} cannot be written: {reason}; {advice}") from error


def _write_staged(folder: str, prefix: str, data: bytes) -> str:
    descriptor, path = tempfile.mkstemp(STAGED_SUFFIX, prefix, folder)
    try:
        with open(descriptor, "wb") as file:
            file.write(data)
    except OSError:
        os.unlink(path)
        raise
    return path


def _sync_file(path: str) -> None:
    with open(path, "rb", buffering=0) as file:
        sync(file.fileno())


# -- overlapping the calls that wait for a distant store -------------------------------------------

_WAKE_SECONDS = 0.25
_RESULTS_PER_THREAD = 8


class Pool:
    """A thread pool.  Without threads, it runs calls inline.  No call may wait for its own pool.

    :param heartbeat: It is called during every wait, so the calls need timeouts of their own.
    :param backlog: How many calls can wait for a thread before :meth:`submit` blocks.
    """

    def __init__(self, threads: int, heartbeat: Callable[[], None], backlog: int = 0) -> None:
        self._threads = threads
        self._heartbeat = heartbeat
        self._executor = ThreadPoolExecutor(threads) if threads else None
        self._room = threading.Semaphore(threads + backlog)

    def submit[R](self, call: Callable[[], R]) -> Future[R]:
        if self._executor is None:
            return _call_now(call)
        while not self._room.acquire(timeout=_WAKE_SECONDS):
            self._heartbeat()
        future = self._executor.submit(call)
        future.add_done_callback(lambda _: self._room.release())
        return future

    def result[R](self, future: Future[R]) -> R:
        self._wait_for(future)
        return future.result()

    def run[R](self, call: Callable[[], R]) -> R:
        return self.result(self.submit(call))

    def map[T, R](self, call: Callable[[T], R], items: Iterable[T]) -> Generator[R]:
        """Run ``call`` on the items in parallel, and yield the results in order."""
        pending: deque[Future[R]] = deque()
        limit = _RESULTS_PER_THREAD * self._threads
        try:
            for item in items:
                pending.append(self.submit(partial(call, item)))
                while pending and (pending[0].done() or len(pending) > limit):
                    yield self.result(pending[0])
                    pending.popleft()
            while pending:
                yield self.result(pending[0])
                pending.popleft()
        finally:
            for future in [each for each in pending if not each.cancel()]:
                self._wait_for(future)

    def _wait_for[R](self, future: Future[R]) -> None:
        self._heartbeat()
        while not future.done():
            wait([future], _WAKE_SECONDS)
            self._heartbeat()


def _call_now[R](call: Callable[[], R]) -> Future[R]:
    future: Future[R] = Future()
    try:
        future.set_result(call())
    except Exception as error:
        future.set_exception(error)
    return future
