"""Errors of the store, and the flag that refuses all work after the first one."""

from __future__ import annotations

from attrs import define

from uring.raft_node.store.leveldb_binding import plyvel


class StoreFailed(Exception):
    """A write or read of the store failed; whether the write took effect is unknown.

    The store then refuses all operations.  The page cache may have dropped the data that was not
    written, so the success of a later write would prove nothing.
    """

    stops_node = True
    """See :class:`uring.errors.NodeFailure`."""


class StoreDamaged(StoreFailed):
    """The data that was read differs from what was written (checksum, index or layout)."""


class DirectoryError(Exception):
    """The data directory cannot be used; the text is one line with its path and what to do."""


FAILURES = (plyvel.Error, OSError, StoreFailed)
"""The exceptions of LevelDB and the file system; the store is not used after any of them."""


@define
class Health:
    """The first failure of the store, after which its log and its state refuse all operations.

    A ``with`` block records every failure of LevelDB or of the file system.  It is not a lock, so
    it can be nested, and used by several threads.
    """

    failure: StoreFailed | None = None

    def check(self) -> None:
        """Raise :exc:`StoreFailed` if anything failed before."""
        if self.failure is not None:
            raise StoreFailed(f"the store failed before: {self.failure}") from self.failure

    def fail(self, error: BaseException) -> StoreFailed:
        """Record ``error`` if it is the first failure, and return the exception to raise."""
        # LevelDB cannot map a table into memory if its end is missing.
        is_cut = isinstance(error, plyvel.IOError) and ".ldb: Invalid argument" in str(error)
        if isinstance(error, StoreFailed):
            failure = error
        elif isinstance(error, plyvel.CorruptionError) or is_cut:
            failure = StoreDamaged(str(error))
        else:
            failure = StoreFailed(f"{type(error).__name__}: {error}")
        self.failure = self.failure or failure
        return failure

    def __enter__(self) -> None:
        self.check()

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if isinstance(error, FAILURES):
            raise self.fail(error) from error
