"""The store's exceptions, and the flag that makes it refuse all work after the first failure."""

from attrs import define

from uring.raft_node.store.leveldb_binding import plyvel


class StoreFailed(Exception):
    """A read or write of the store failed.  A failed write may or may not have taken effect.

    The store refuses all further operations, because retrying is unsafe.  The kernel may have
    dropped the unwritten data from the page cache, so a later successful write would not prove that
    earlier data is on disk.
    """

    stops_node = True
    """Tells code that catches this exception that it must still stop the node.  See
    :class:`uring.errors.NodeFailure`."""


class StoreDamaged(StoreFailed):
    """The stored data is corrupt: it has a wrong checksum, index or layout."""


class DirectoryError(Exception):
    """The data directory cannot be used.  The message is one line with the path and a remedy."""


class DirectoryDamaged(DirectoryError):
    """The data directory's files are corrupt."""


class DirectoryOutdated(DirectoryError):
    """The data directory may lack acknowledged writes, so an operator must decide."""


class DirectoryInUse(DirectoryError):
    """Another process has locked the data directory."""


FAILURES = (plyvel.Error, OSError, StoreFailed)
"""The LevelDB and file system exceptions after which the store must not be used any more."""


def describe(error: BaseException) -> str:
    """Return the message of ``error`` as one line.  plyvel's messages are bytes."""
    match error.args:
        case [bytes(message)]:
            text = message.decode(errors="replace")
        case _:
            text = str(error)
    return " ".join(text.split())


@define
class Health:
    """Remembers the store's first failure, after which the log and the state refuse all work.

    Use it as a context manager around disk access.  Entering raises :exc:`StoreFailed` if the store
    has already failed.  A LevelDB or file system error inside the block is recorded, and re-raised
    as :exc:`StoreFailed`.  This is not a lock, so blocks can be nested and can run in several
    threads.
    """

    failure: StoreFailed | None = None

    def check(self) -> None:
        """Raise :exc:`StoreFailed` if anything failed before."""
        if self.failure is not None:
            raise StoreFailed(f"the store failed before: {self.failure}") from self.failure

    def fail(self, error: BaseException) -> StoreFailed:
        """Record ``error`` if it is the first failure, and return the exception to raise."""
        # Count a truncated table file as corruption.  LevelDB reports it as an I/O error, because
        # it fails to mmap the file.
        is_cut = isinstance(error, plyvel.IOError) and ".ldb: Invalid argument" in str(error)
        if isinstance(error, StoreFailed):
            failure = error
        elif isinstance(error, plyvel.CorruptionError) or is_cut:
            failure = StoreDamaged(describe(error))
        else:
            failure = StoreFailed(f"{type(error).__name__}: {describe(error)}")
        self.failure = self.failure or failure
        return failure

    def __enter__(self) -> None:
        self.check()

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, FAILURES):
            raise self.fail(error) from error
