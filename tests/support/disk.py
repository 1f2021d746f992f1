"""A disk thread that does nothing until it is told, small journals, and copies of directories."""

import os
import shutil
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred, succeed
from twisted.python.failure import Failure

JOURNAL_BYTES = 1 << 20
MEMORY = Path("/dev/shm")
MEMORY_BYTES_MIN = 2 << 30
"""Containers often have a smaller /dev/shm, which the doctor would report as nearly full."""


def directory_in_memory() -> TemporaryDirectory[str]:
    """Return a temporary directory for nodes in which the doctor must find no slow disk.

    While other tests write, the doctor rightly reports the machine's own disk as slow.  That disk
    is only used if the machine has no suitable memory file system.
    """
    fits = os.access(MEMORY, os.W_OK) and shutil.disk_usage(MEMORY).free >= MEMORY_BYTES_MIN
    return TemporaryDirectory(dir=MEMORY if fits else None, ignore_cleanup_errors=True)


def copy_live(source: Path, target: Path) -> Path:
    """Copy an open data directory as it is at one instant, as kill -9 would leave it.

    LevelDB's own thread may be merging tables.  It only creates, extends and deletes files, so a
    copy is consistent if their names and sizes were the same before and after it.
    """

    def sizes() -> dict[Path, int]:
        return {each: each.stat().st_size for each in source.rglob("*")}

    while True:
        with suppress(shutil.Error, FileNotFoundError):
            before = sizes()
            shutil.copytree(source, target)
            if sizes() == before:
                return target
        assert source.is_dir(), source
        shutil.rmtree(target, ignore_errors=True)


@define(eq=False)
class ManualDisk:
    """Has the interface of ``DiskThread``; jobs run in order, when told."""

    last_duration: float = 0.0
    _jobs: deque[tuple[Callable[[], Any], Callable[[Any], None]]] = field(factory=deque)
    _error: BaseException | None = None
    _stopped: bool = False
    since: float | None = None
    """When the current job began, if the disk is to appear stalled."""

    def submit(self, fn: Callable[[], Any], done: Callable[[Any], None]) -> None:
        """Queue a job.  Raises RuntimeError after stop."""
        if self._stopped:
            raise RuntimeError("the disk is stopped")
        self._jobs.append((fn, done))

    @property
    def pending(self) -> int:
        """Jobs that have not run yet."""
        return len(self._jobs)

    def wait(self, seconds: float) -> None:
        """Do nothing: no job ends by itself."""

    def busy_since(self) -> float | None:
        return self.since

    def fail_next(self, error: BaseException) -> None:
        """Let the next job fail with ``error`` instead of running."""
        self._error = error

    def run_one(self) -> None:
        """Run the oldest job and tell its caller."""
        fn, done = self._jobs.popleft()
        error, self._error = self._error, None
        try:
            if error is not None:
                raise error
            result = fn()
        except BaseException:
            result = Failure()
        done(result)

    def run_all(self) -> None:
        """Run jobs until none is left, those included that jobs submit."""
        while self._jobs:
            self.run_one()

    def stop(self) -> Deferred[None]:
        """Run what is queued and take no more."""
        self._stopped = True
        self.run_all()
        return succeed(None)
