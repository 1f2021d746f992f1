"""Lets a worker pause itself with SIGSTOP at a step that a signal from outside would rarely hit.

The first worker that reaches the step takes the file that asks for it, and so no other one pauses.
"""

import signal
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path

from uring.client.named_rings.backups.messages import Publish, Stage
from uring.client.named_rings.copies.reconciler import Reconciler
from uring.client.named_rings.folders.loading import Loader
from uring.client.named_rings.transfers.sender import Transfer

try:
    from uring.client.named_rings.backups.worker.child import Child
except ImportError:  # 0.13.0
    from uring.client.named_rings.backups.child import Child

IN_A_PASS = ("stage", "publish")
"""After the first look at the ownership, and after the second."""
IN_A_MOVE = ("load", "commit", "serve")
"""At "serve", the receiver has become the owner, and the sender's copy is pending."""
IN_A_LOAD = ("download", "swap", "mark", "report")
IN_A_ROLLBACK = ("download", "swap", "set-aside", "merge", "mark", "report")
"""At "merge", the vnode has neither its old files nor its new ones."""


def request_file(directory, step):
    return directory / f"pause-at-{step}"


def install():
    _break_before(Child, "call", "stage", lambda request, kind: isinstance(request, Stage))
    _break_before(Child, "call", "publish", lambda request, kind: isinstance(request, Publish))
    _break_before(Loader, "load", "load")
    _break_before(Transfer, "commit", "commit")
    _break_before(Reconciler, "_serve", "serve")
    if find_spec("uring.client.named_rings.orders"):  # 0.13.0 has none
        _install_in_orders()


def _install_in_orders():
    from uring.client.named_rings.backups.worker.folder_source import FolderSource
    from uring.client.named_rings.calls import RingCalls
    from uring.client.named_rings.folders import swapping
    from uring.client.named_rings.orders.loads import Loads

    _break_before(FolderSource, "download", "download")
    _break_before(FolderSource, "begin_swap", "swap")
    _break_before(FolderSource, "finish_swap", "set-aside")
    _break_before(swapping, "_merge", "merge")
    _break_before(Loads, "_commit", "mark", lambda session, done: done)
    _break_before(RingCalls, "step", "report", lambda operation: operation == "CommitLoads")
    _break_before(Reconciler, "_drop", "drop", lambda session, vnodes: vnodes)
    _break_before(RingCalls, "step", "list", lambda operation: operation == "UpdateCopies")


def _break_before(owner, name, step, applies=None):
    method = getattr(owner, name)

    def pausing(self, *arguments, **options):
        if applies is None or applies(*arguments):
            with suppress(FileNotFoundError):
                request_file(Path(), step).unlink()
                signal.raise_signal(signal.SIGSTOP)
        return method(self, *arguments, **options)

    setattr(owner, name, pausing)
