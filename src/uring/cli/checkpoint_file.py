"""Stores the lines that a command of ``uring work`` writes to its checkpoint file.

The file is a named pipe, so that it never grows, and no line is lost when it is truncated.
"""

import os
import select
import stat
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from tempfile import TemporaryDirectory
from threading import Event, Thread
from typing import Any

from uring.client.internal import context_of, exclusive_until
from uring.client.leases.fencing import LockLost
from uring.client.problems import LapsingProblem
from uring.client.sync import Assignment, Client, Partition
from uring.client.witness.program import seconds
from uring.core.recipes.checkpoints import BYTES_MAX
from uring.core.recipes.jobs.timer_store import NAMES_PER_READ
from uring.core.recipes.transactions import compare, get_op, put_op
from uring.core.recipes.values import value_bytes
from uring.errors import Conflict, OutcomeUnknown, Unavailable, UringError
from uring.utils.batching import slices
from uring.utils.runtime import threaded

PAUSE_SECONDS = 0.1
"""The minimum time between two writes of a command's checkpoint."""
CHECK_SECONDS = 2.0
"""How often to retry a refused checkpoint, and to check that the pipe is still there."""
_PIPE_BYTES = 1 << 16
_INCOMPLETE = "its last line does not end in a line break"


class CheckpointFile:
    """The checkpoint of one process.  ``keys`` are read in order, and the first one is written."""

    def __init__(
        self, client: Client, share: Assignment[Any] | Partition, keys: Sequence[str], ttl: float
    ) -> None:
        self._client = client
        self._share = share
        self._keys = keys
        self._ttl = ttl
        self._context = context_of(client)
        self._subject = f"the checkpoint of {share.title}"
        self._problem = LapsingProblem(self._context, self._subject, fails_health=False)
        self._revision = 0
        self._unstored: bytes | None = None
        """The newest complete line, until it is stored."""
        self._incomplete = b""
        self._incomplete_since = 0.0
        self._has_exited = Event()

    def load(self) -> str:
        """Return the checkpoint with which the command begins, or "" if there is none."""
        for keys in slices(self._keys, NAMES_PER_READ):
            for item in filter(None, self._client.txn(then=list(map(get_op, keys))).results):
                self._revision = item.revision if item.key == self._keys[0] else 0
                return value_bytes(item.value).decode(errors="surrogateescape")
        return ""

    @contextmanager
    def opened(self, folder_prefix: str) -> Iterator[tuple[str, int]]:
        """Store checkpoints during the block, and the last one when it ends.

        Yields the file's path, and a descriptor that the command must inherit.  That keeps the
        pipe open if this process is killed, so that a last write neither blocks nor fails.
        """
        with ExitStack() as stack:
            folder = TemporaryDirectory(prefix=folder_prefix, ignore_cleanup_errors=True)
            path = f"{stack.enter_context(folder)}/checkpoint"
            os.mkfifo(path, 0o600)
            pipe = os.open(path, os.O_RDWR | os.O_NONBLOCK)
            stack.callback(os.close, pipe)
            wakeup, waker = os.pipe()
            stack.callback(os.close, wakeup)
            stack.callback(os.close, waker)
            thread = Thread(target=self._follow, args=(path, pipe, wakeup), daemon=True)
            thread.start()
            try:
                yield path, pipe
            finally:
                self._has_exited.set()
                os.write(waker, b"\0")
                thread.join()
                self._finish(path, pipe)

    def _follow(self, path: str, pipe: int, wakeup: int) -> None:
        poll = select.poll()
        poll.register(pipe, select.POLLIN)
        poll.register(wakeup, select.POLLIN)
        store_at = 0.0
        while not self._has_exited.is_set():
            if self._unstored is not None and seconds() >= store_at:
                is_done = self._store()
                store_at = seconds() + (PAUSE_SECONDS if is_done else CHECK_SECONDS)
            wait = CHECK_SECONDS if self._unstored is None else max(0, store_at - seconds())
            if poll.poll(wait * 1000):
                self._read(pipe)
            else:
                self._check(path)
            if self._incomplete and seconds() >= self._incomplete_since + CHECK_SECONDS:
                self._incomplete_since = seconds()
                self._report(_INCOMPLETE)

    def _finish(self, path: str, pipe: int) -> None:
        self._read(pipe)
        self._check(path)
        if self._incomplete:
            self._report(_INCOMPLETE)
        give_up_at = seconds() + self._ttl
        while self._unstored is not None and not self._store(is_last=True):
            if seconds() >= give_up_at:
                return
            time.sleep(PAUSE_SECONDS)

    def _read(self, pipe: int) -> None:
        with suppress(BlockingIOError):
            *lines, rest = (self._incomplete + os.read(pipe, 16 * _PIPE_BYTES)).split(b"\n")
            self._incomplete = rest[: BYTES_MAX + 1]  # enough to show that it is too long
            if lines or not self._incomplete_since:
                self._incomplete_since = seconds() if rest else 0.0
            # A blank line must not make the next process start from the beginning.
            for line in filter(None, (each.removesuffix(b"\r") for each in reversed(lines))):
                if len(line) > BYTES_MAX:
                    self._report(f"a line has more than {BYTES_MAX} bytes")
                elif b"\0" in line:
                    self._report("a line contains NUL, which no variable can hold")
                else:
                    self._unstored = line
                    return

    def _check(self, path: str) -> None:
        with suppress(OSError):
            if stat.S_ISFIFO(os.stat(path).st_mode):
                return
        self._report("its file was removed or replaced; write to the file, which is a named pipe")

    def _report(self, reason: str) -> None:
        in_loop = threaded.process_loop().call_from_thread
        in_loop(lambda: self._problem.report(f"was not stored: {reason}"))

    def _store(self, is_last: bool = False) -> bool:
        """Try to store the newest line.  Return False if that is worth another attempt."""
        assert self._unstored is not None
        try:
            self._put(self._unstored)
        except LockLost as error:  # as when the item was removed, so the doctor need not know
            self._context.runtime.log.warn("{it} is dropped: {why}", it=self._subject, why=error)
        except UringError as error:
            self._report(str(error))
            if not is_last or isinstance(error, Unavailable | OutcomeUnknown):
                return False
        self._unstored = None
        return True

    def _put(self, line: bytes) -> None:
        """Compare the revision, so that a late copy of a request cannot replace a newer line."""
        # The fence holds until the partition is reassigned, which is a moment after the lease ends.
        if seconds() >= exclusive_until(self._share):
            raise LockLost(f"{self._share.title} is no longer held")
        key = self._keys[0]
        for _ in range(3):
            done = self._share.txn([compare(key, "revision", self._revision)], [put_op(key, line)])
            if done.succeeded:
                self._revision = done.revision
                return
            found = self._client.get(key, detail=True)
            self._revision = 0 if found is None else found.revision
        raise Conflict(f"another program keeps writing {key}")
