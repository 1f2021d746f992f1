"""A child process that serves the API of a node for a client whose data is in etcd.

That API needs Twisted, which the clients for asyncio and for blocking programs do not load.
"""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
import weakref
from contextlib import suppress
from importlib import import_module
from typing import Any

from uring.client.authorities import authorities
from uring.client.runtime.base import Runtime
from uring.client.witness import Witness, interpreter

START_KEEPERS = b"k"
"""The only message on the standard input of the child, which ends when that is closed."""
STARTED = ".started"
"""The child creates a file with the path of its socket and this suffix when it answers."""
START_SECONDS = 120.0
STOP_SECONDS = 5.0

_children: weakref.WeakSet[_Child] = weakref.WeakSet()


class _Child:
    def __init__(self, address: str, ca: str | None, working_directory: str) -> None:
        self.parent = os.getpid()
        directory = tempfile.mkdtemp(prefix="uring-")  # the child removes it
        self.path = f"{directory}/api"
        self.has_started = False
        self.control, other = socket.socketpair()
        # Connections wait in the socket's queue while the child starts.
        with other, socket.socket(socket.AF_UNIX) as listener:
            try:
                listener.bind(self.path)
                listener.listen(128)
                arguments = [address, ca or "", self.path, str(listener.fileno())]
                self.process = subprocess.Popen(
                    [interpreter(), "-P", "-m", "uring.etcd_engine.embedded", *arguments],
                    cwd=working_directory,
                    env={**os.environ, "PYTHONPATH": os.pathsep.join(_search_path())},
                    stdin=other.fileno(),
                    stdout=subprocess.DEVNULL,
                    pass_fds=[listener.fileno()],
                    start_new_session=True,  # it gets no signals from the terminal
                )
            except BaseException:
                shutil.rmtree(directory, ignore_errors=True)
                raise
        _children.add(self)

    def __del__(self) -> None:
        self.control.close()


def _search_path() -> list[str]:
    """Return where the child finds uring, which may have been added to ``sys.path`` by hand."""
    own = os.path.dirname(os.path.dirname(sys.modules["uring"].__file__ or ""))
    is_installed = os.path.basename(own).endswith("-packages")
    return [*filter(None, ["" if is_installed else own, os.environ.get("PYTHONPATH")])]


def _leave_children() -> None:
    """A child must end with its parent, and not with the parent's forks."""
    for child in list(_children):
        child.control.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_leave_children)


class EtcdProcess:
    """See :class:`uring.client.core.Etcd`.  The process starts when it is needed."""

    def __init__(self, runtime: Runtime, address: str, ca: str | None) -> None:
        """Raises ValueError for a malformed address, ImportError without the whole package."""
        try:
            self._place: Any = import_module("uring.etcd_engine.address").parse(address)
        except ModuleNotFoundError:
            raise ImportError(
                "an etcd:// address needs the whole package uring, and only the client is "
                "installed; install uring from its repository or its wheel, or use nodes that "
                "store their data in etcd (twistd uring --engine etcd://...)"
            ) from None
        if self._place.ca or self._place.certificate:
            authorities(self._place.ca, self._place.certificate)
        self._runtime, self._address, self._ca = runtime, address, ca
        self._directory = os.getcwd()  # the address may have relative paths
        self._child: _Child | None = None
        self._has_keepers = False
        self._mutexes: dict[int, Any] = {}

    def _running(self) -> _Child:
        with self._mutexes.setdefault(os.getpid(), threading.Lock()):
            child = self._child
            if child is None or child.parent != os.getpid() or child.process.poll() is not None:
                self._has_keepers &= child is not None and child.parent == os.getpid()
                child = self._child = _Child(self._address, self._ca, self._directory)
                if self._has_keepers:
                    child.control.send(START_KEEPERS)
            return child

    def socket_path(self) -> str:
        return self._running().path

    async def until_started(self) -> None:
        """The child imports Twisted, which takes longer than a time-out on a busy machine."""
        child, deadline = self._running(), self._runtime.seconds() + START_SECONDS
        while not (child.has_started or os.path.exists(child.path + STARTED)):
            if child.process.poll() is not None or self._runtime.seconds() > deadline:
                return  # the call reports it
            await self._runtime.sleep(0.01)
        child.has_started = True

    def make_witness(self, runtime: Runtime) -> Witness:
        place = self._place
        endpoints, ca = place.endpoints, place.ca or self._ca
        return Witness(runtime, lambda: list(endpoints), ca, None, True, place.certificate)

    def start_keepers(self) -> None:
        with suppress(OSError):  # the next connection starts another process
            self._running().control.send(START_KEEPERS)
        self._has_keepers = True

    async def stop(self) -> None:
        child, self._child = self._child, None
        if child is None or child.parent != os.getpid():
            return
        child.control.close()
        deadline = self._runtime.seconds() + STOP_SECONDS
        while child.process.poll() is None:
            if self._runtime.seconds() > deadline:
                child.process.kill()
            await self._runtime.sleep(0.005)
