"""Gives each served vnode a pass in each round, and knows how old its backup is.

This runs in a thread, so that a blocked event loop can neither delay the backup nor keep a hanging
child alive.  Requests and moves never wait for it.
"""

from __future__ import annotations

import math
import os
import queue
import time
from collections.abc import Callable
from contextlib import suppress
from typing import NamedTuple

from msgspec.structs import replace

from uring.client.named_rings.backups.child import Child
from uring.client.named_rings.backups.messages import (
    Done,
    Open,
    Opened,
    Publish,
    Stage,
    Staged,
    StoreProgress,
)
from uring.client.named_rings.backups.options import BackupOptions
from uring.client.named_rings.backups.records import Owner, Pass, encode_name
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.folders.snapshot import mapped_paths
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.serving.gates import Ownership
from uring.client.problems import LOG_SECONDS
from uring.utils.runtime.monkey_patching import for_threads

PAUSE_SECONDS = 0.1
"""The shortest pause between two rounds."""


class _Coverage(NamedTuple):
    """The time before which a vnode's writes are backed up, by the monotonic clock."""

    token: int
    time: float
    is_known: bool
    """If False, the time is only when the worker began to wait for a backup."""


class Status(NamedTuple):
    """The backup of the vnodes that are served now; see :class:`BackupReport`."""

    time: float
    is_known: bool
    id: str
    cause: str


class Rounds:
    def __init__(
        self, resources: Resources, options: BackupOptions, child: Child, opening: Open
    ) -> None:
        self.opening = opening
        """The request that begins a round.  The event loop keeps its ring and its peers current."""
        self.on_round: Callable[[], None] = lambda: None
        self._resources = resources
        self._options = options
        self._child = child
        self._seconds = resources.runtime.seconds
        self._arrivals: queue.SimpleQueue[int | None] = for_threads(queue, "SimpleQueue")()
        """The vnodes whose gates have opened.  None only wakes the thread."""
        self._is_finishing = False
        self._is_stopped = False
        self._reading: int | None = None
        self._id = ""
        self._coverage: dict[int, _Coverage] = {}
        self._last_round = _Coverage(0, self._seconds(), is_known=False)
        """When the last round that stored its progress began.  It counts if there are no vnodes."""
        self._unstored: dict[int, tuple[Pass, _Coverage]] = {}
        self._failure = ""
        """Why the last round could not open the backup, or store its progress."""
        self._failures: dict[int, str] = {}
        self._new_folders: dict[int, int] = {}
        """The token of each served vnode whose folder was created since its last pass."""
        self._mapped: dict[str, list[str]] = {}
        self._logged_at = -math.inf

    def note_new_folder(self, vnode: int) -> None:
        """Call it in any thread.  Unless the vnode is arriving, its earlier files are gone."""
        if (ownership := self._ownership(vnode)) is not None:
            self._new_folders[vnode] = ownership.token

    # -- in the event loop -------------------------------------------------------------------------

    def note_arrival(self, vnode: int, token: int) -> None:
        known = self._coverage.get(vnode)
        if known is None or known.token != token:
            self._coverage[vnode] = _Coverage(token, self._seconds(), is_known=False)
        self._arrivals.put(vnode)

    def interrupt(self, vnode: int) -> None:
        """Keep the child away from a vnode whose gate has closed."""
        if self._reading == vnode:
            self._child.kill()

    def finish(self) -> None:
        """Let :meth:`run` return after one round that begins now."""
        self._is_finishing = True
        self._arrivals.put(None)

    def stop(self) -> None:
        self._is_stopped = True
        self.finish()
        self._child.kill()

    def status(self) -> Status:
        served = sorted(self._resources.gates.served(), key=lambda it: self._coverage[it].time)
        coverages = [self._coverage[vnode] for vnode in served] or [self._last_round]
        failing = [vnode for vnode in served if self._failures.get(vnode)]
        cause = self._failure
        if failing and not cause:
            oldest, *others = failing
            more = f" (and {len(others)} more vnodes)" if others else ""
            cause = f"vnode {oldest}: {self._failures[oldest]}{more}"
        return Status(coverages[0].time, all(it.is_known for it in coverages), self._id, cause)

    # -- in the thread -----------------------------------------------------------------------------

    def run(self) -> None:
        due_at = self._seconds()
        try:
            while not self._is_finishing:
                now = self._seconds()
                if now >= due_at:
                    self.run_round(sorted(self._resources.gates.served()))
                    due_at = max(now + self._options.interval, self._seconds() + PAUSE_SECONDS)
                    continue
                with suppress(queue.Empty):
                    if (vnode := self._arrivals.get(timeout=due_at - now)) is not None:
                        self.run_round([vnode])
            if not self._is_stopped:
                self.run_round(sorted(self._resources.gates.served()))
        finally:
            self._child.close()

    def run_round(self, vnodes: list[int]) -> None:
        """Back up ``vnodes``, and before them, the vnodes that have arrived or still arrive."""
        began = self._seconds()
        was_finishing = self._is_finishing
        store_at = began + self._options.interval
        pending = dict.fromkeys(vnodes)
        try:
            self._mapped = self._find_mapped()
            self._open()
            while self._is_finishing == was_finishing and not self._is_stopped:
                vnode = self._next_arrival()
                if vnode is None and (vnode := next(iter(pending), None)) is None:
                    break
                pending.pop(vnode, None)
                self._try_pass(vnode)
                if pending and self._seconds() >= store_at:  # a long round must not hide its passes
                    self._store_progress()
                    store_at = self._seconds() + self._options.interval
            self._store_progress()
            self._last_round = _Coverage(0, began, is_known=True)
        except BackupError as error:
            self._failure = str(error)
            self._unstored.clear()
            self._log(str(error))
            while self._next_arrival() is not None:  # the next round has them all
                pass
        self.on_round()

    def _next_arrival(self) -> int | None:
        while not self._arrivals.empty():
            if (vnode := self._arrivals.get()) is not None:
                return vnode
        return None

    def _find_mapped(self) -> dict[str, list[str]]:
        """Return the names of the mapped files, by the name of their vnode's folder."""
        prefix = self._options.root + os.sep
        mapped: dict[str, list[str]] = {}
        for path in mapped_paths():
            if path.startswith(prefix):
                folder, _, name = path.removeprefix(prefix).partition(os.sep)
                mapped.setdefault(folder, []).append(encode_name(name))
        return mapped

    def _open(self) -> None:
        """Start the child if necessary, and look up the backups that other processes have made."""
        if self._is_stopped:
            raise BackupError("the worker has stopped")
        served = self._resources.gates.served()
        coverage = self._coverage.copy()
        unknown = {it: each for it, each in coverage.items() if it in served and not each.is_known}
        try:
            if not self._child.is_running:
                self._child.start()
            opened = self._child.call(replace(self.opening, unknown=list(unknown)), Opened)
        except BackupError:
            self._id = ""
            raise
        self._id = opened.id
        for vnode, complete_at in opened.complete_at.items():
            age = max(0.0, time.time() - complete_at)
            self._cover(vnode, _Coverage(unknown[vnode].token, self._seconds() - age, True))

    def _try_pass(self, vnode: int) -> None:
        if not self._child.is_running:
            self._open()
        try:
            self._run_pass(vnode)
        except (BackupError, OSError) as error:
            if self._ownership(vnode) is not None:  # or its move has interrupted the pass
                self._failures[vnode] = str(error)
                self._log(f"vnode {vnode}: {error}")

    def _run_pass(self, vnode: int) -> None:
        resources = self._resources
        began = self._seconds()
        began_at = time.time()
        # This precedes the look at the gate.  So a move either finds it, or has closed the gate.
        self._reading = vnode
        try:
            ownership = self._ownership(vnode)
            if ownership is None:
                return
            token = ownership.token
            owner = Owner(resources.name, token, ownership.lease.id)
            began_empty = self._has_new_folder(vnode, token)
            mapped = self._mapped.get(str(vnode), [])
            staged = self._child.call(Stage(vnode, owner, began_at, began_empty, mapped), Staged)
        finally:
            self._reading = None
            # The files of a lost root were not deleted.  That also explains any other failure.
            resources.storage.link.check()
        if self._ownership(vnode) is not ownership:
            return  # the files may have been dropped or replaced meanwhile
        if self._has_new_folder(vnode, token) != began_empty:
            self._arrivals.put(vnode)  # the pass may have taken the folder's loss for deletions
            return
        if staged.is_new:
            self._child.call(Publish(), Done)
        if began_empty:
            del self._new_folders[vnode]
        self._failures[vnode] = staged.stale
        if not staged.stale:
            self._unstored[vnode] = Pass(staged.number, began_at), _Coverage(token, began, True)

    def _has_new_folder(self, vnode: int, token: int) -> bool:
        return self._new_folders.get(vnode) == token

    def _ownership(self, vnode: int) -> Ownership | None:
        return self._resources.gates.admitting(vnode, is_urgent=True)

    def _store_progress(self) -> None:
        """Passes count only from here on, so that the age is the one that a restore would print."""
        if not self._child.is_running:
            self._open()
        passes = {vnode: found for vnode, (found, _) in self._unstored.items()}
        done = self._child.call(StoreProgress(self._resources.name, passes), Done)
        for vnode, (_, coverage) in self._unstored.items():
            self._cover(vnode, coverage)
        self._unstored.clear()
        self._failure = ""
        if done.warning:
            self._log(done.warning)

    def _cover(self, vnode: int, coverage: _Coverage) -> None:
        current = self._coverage.get(vnode)
        if current is not None and current.token == coverage.token:
            self._coverage[vnode] = coverage

    def _log(self, text: str) -> None:
        resources = self._resources
        if self._seconds() >= self._logged_at + LOG_SECONDS and not self._is_stopped:
            self._logged_at = self._seconds()
            message = "{subject} has a problem with its backup: {text}"
            resources.runtime.log.warn(message, subject=resources.subject, text=text)
