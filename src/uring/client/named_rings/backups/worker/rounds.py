"""Gives each served vnode a pass in each round, and knows how old its backup is.

This runs in a thread, so that a blocked event loop can neither delay the backup nor keep a hanging
child alive.  Requests and moves never wait for it.
"""

from __future__ import annotations

import math
import os
import time
from collections.abc import Callable

from msgspec.structs import replace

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
from uring.client.named_rings.backups.worker.child import Child
from uring.client.named_rings.backups.worker.inbox import Inbox
from uring.client.named_rings.backups.worker.status import (
    Coverage,
    Reading,
    Results,
    Status,
    StatusView,
)
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.folders.snapshot import mapped_paths
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.serving.gates import Ownership
from uring.client.problems import LOG_SECONDS
from uring.core.recipes.worker_reports import describe_locking, overdue_seconds

PAUSE_SECONDS = 0.1
"""The shortest pause between two rounds."""


class Rounds:
    """Only the thread writes this object's fields, once it has started.

    Other threads write to the :class:`Inbox`, and the event loop has the :class:`StatusView`.
    """

    def __init__(
        self, resources: Resources, options: BackupOptions, child: Child, opening: Open
    ) -> None:
        self.inbox = Inbox(opening)
        self.on_round: Callable[[], None] = lambda: None
        self._resources = resources
        self._options = options
        self._child = child
        self._seconds = resources.runtime.seconds
        self._results = Results(Coverage(0, self._seconds(), is_known=False))
        self._view = StatusView(self._results)
        self._cluster = ""
        """The cluster for which the child has opened the backup."""
        self._unstored: dict[int, tuple[Pass, Coverage]] = {}
        self._new_folders: dict[int, int] = {}
        """The token of each served vnode whose folder was created since its last pass."""
        self._mapped: dict[str, list[str]] = {}
        self._logged_at = -math.inf
        child.on_last_resort = self._note_last_resort

    def note_new_folder(self, vnode: int) -> None:
        """Call it in any thread.  Unless the vnode is arriving, its earlier files are gone."""
        if (ownership := self._ownership(vnode)) is not None:
            self.inbox.new_folders.put((vnode, ownership.token))

    # -- in the event loop -------------------------------------------------------------------------

    def note_arrival(self, vnode: int, token: int) -> None:
        self._view.note_arrival(vnode, token, self._seconds())
        self.inbox.arrivals.put(vnode)

    def interrupt(self, vnode: int) -> None:
        """Keep the child away from a vnode whose gate has closed."""
        reading = self._results.reading
        if reading is not None and reading.vnode == vnode:
            self._child.kill()

    def finish(self) -> None:
        """Let :meth:`run` return after one round that begins now."""
        self.inbox.is_finishing = True
        self.inbox.arrivals.put(None)

    def stop(self) -> None:
        self.inbox.is_stopped = True
        self.finish()
        self._child.kill()

    def status(self) -> Status:
        return self._view.status(self._resources.gates.served(), self._seconds())

    # -- in the thread -----------------------------------------------------------------------------

    def run(self) -> None:
        due_at = self._seconds()
        try:
            while not self.inbox.is_finishing:
                now = self._seconds()
                if now >= due_at:
                    self.run_round(sorted(self._resources.gates.served()))
                    due_at = max(now + self._options.interval, self._seconds() + PAUSE_SECONDS)
                elif (vnode := self.inbox.wait_for_arrival(due_at - now)) is not None:
                    self.run_round([vnode])
            if not self.inbox.is_stopped:
                self.run_round(sorted(self._resources.gates.served()))
        finally:
            self._child.close()

    def run_round(self, vnodes: list[int]) -> None:
        """Back up ``vnodes``, and before them, the vnodes that have arrived or still arrive."""
        began = self._seconds()
        was_finishing = self.inbox.is_finishing
        store_at = began + self._options.interval
        pending = dict.fromkeys(vnodes)
        try:
            self._mapped = self._find_mapped()
            self._open()
            while self.inbox.is_finishing == was_finishing and not self.inbox.is_stopped:
                vnode = self.inbox.next_arrival()
                if vnode is None and (vnode := next(iter(pending), None)) is None:
                    break
                pending.pop(vnode, None)
                self._try_pass(vnode)
                if pending and self._seconds() >= store_at:  # a long round must not hide its passes
                    self._store_progress()
                    store_at = self._seconds() + self._options.interval
            self._store_progress()
            self._results.last_round = Coverage(0, began)
        except Exception as error:
            self._results.failure = self._recover_from(error)
            self._unstored.clear()
            self._log(self._results.failure)
            while self.inbox.next_arrival() is not None:  # the next round has them all
                pass
        self.on_round()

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
        if self.inbox.is_stopped:
            raise BackupError("the worker has stopped")
        opening = self.inbox.opening
        unknown = {
            vnode: ownership.token
            for vnode in self._resources.gates.served()
            if (ownership := self._ownership(vnode)) is not None
            and self._results.coverage_of(vnode, ownership.token) is None
        }
        try:
            if not self._child.is_running:
                self._child.start()
            opened = self._child.call(replace(opening, unknown=list(unknown)), Opened)
        except BackupError:
            self._results.id = ""
            raise
        self._results.id = opened.id
        self._results.is_local = opened.is_local
        self._cluster = opening.cluster
        for vnode, complete_at in opened.complete_at.items():
            age = max(0.0, time.time() - complete_at)
            self._results.coverage[vnode] = Coverage(unknown[vnode], self._seconds() - age)

    def _try_pass(self, vnode: int) -> None:
        if not self._child.is_running or self.inbox.opening.cluster != self._cluster:
            self._open()
        try:
            self._run_pass(vnode)
        except Exception as error:
            reason = self._recover_from(error)
            if self._ownership(vnode) is not None:  # or its move has interrupted the pass
                self._results.failures[vnode] = reason
                self._log(f"vnode {vnode}: {reason}")

    def _recover_from(self, error: Exception) -> str:
        """Prepare for the next attempt, and return the reason to report."""
        if isinstance(error, BackupError | OSError):
            return str(error)
        self._child.kill()  # its next reply could belong to the interrupted request
        return f"unexpected {type(error).__name__}: {error}"

    def _run_pass(self, vnode: int) -> None:
        resources = self._resources
        began = self._seconds()
        began_at = time.time()
        # This precedes the look at the gate.  So a move either finds it, or has closed the gate.
        self._results.reading = Reading(vnode, began)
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
            self._results.reading = None
            # The files of a lost root were not deleted.  That also explains any other failure.
            resources.storage.link.check()
        if self._ownership(vnode) is not ownership:
            return  # the files may have been dropped or replaced meanwhile
        if self._has_new_folder(vnode, token) != began_empty:
            # The pass may have taken the folder's loss for deletions.
            self.inbox.arrivals.put(vnode)
            return
        if staged.is_new:
            self._child.call(Publish(), Done)
        if began_empty:
            del self._new_folders[vnode]
        self._results.damage[vnode] = staged.damage
        self._results.failures[vnode] = staged.stale
        if not staged.stale:
            self._unstored[vnode] = Pass(staged.number, began_at), Coverage(token, began)

    def _has_new_folder(self, vnode: int, token: int) -> bool:
        self._new_folders.update(self.inbox.take_new_folders())
        return self._new_folders.get(vnode) == token

    def _ownership(self, vnode: int) -> Ownership | None:
        return self._resources.gates.admitting(vnode, is_urgent=True)

    def _store_progress(self) -> None:
        """Passes count only from here on, so that the age is the one that a restore would print."""
        if not self._child.is_running:
            self._open()
        passes = {vnode: found for vnode, (found, _) in self._unstored.items()}
        done = self._child.call(StoreProgress(passes), Done)
        for vnode, (_, coverage) in self._unstored.items():
            self._results.coverage[vnode] = coverage
        self._unstored.clear()
        self._results.failure = ""
        if done.warning:
            self._log(done.warning)

    def _note_last_resort(self, path: str) -> None:
        resources = self._resources
        now = self._seconds()
        locked = {name: until for name, until in self._results.locked.items() if now < until}
        if path not in locked:
            text = describe_locking(path)
            resources.runtime.log.warn("{subject} {text}", subject=resources.subject, text=text)
        self._results.locked = locked | {path: now + overdue_seconds(self._options.interval)}

    def _log(self, text: str) -> None:
        resources = self._resources
        if self._seconds() >= self._logged_at + LOG_SECONDS and not self.inbox.is_stopped:
            self._logged_at = self._seconds()
            message = "{subject} has a problem with its backup: {text}"
            resources.runtime.log.warn(message, subject=resources.subject, text=text)
