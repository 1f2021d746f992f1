"""Starts the witness, a helper process that monitors this process, and registers leases with it."""

from __future__ import annotations

import mmap
import os
import socket
import subprocess
import sys
from array import array
from collections.abc import Callable, Iterable, MutableSequence
from contextlib import ExitStack, suppress
from typing import IO, Any

import msgspec
from attrs import define, field

from uring.client.transport.requests import authorization
from uring.client.witness import program as witness_program
from uring.client.witness.program import MEMORY_BYTES, RELEASED, VARIABLE, WAKE, receive
from uring.utils.runtime.base import Runtime
from uring.utils.runtime.monkey_patching import has_gevent_without_threads


@define(eq=False)
class WatchedLease:
    """The connection to the witness for one lease, whose deadlines are shared in ``times``."""

    times: MutableSequence[float]
    _channel: socket.socket
    _runtime: Runtime
    _on_wake: Callable[[], None]
    """Called when the lease may have ended, although timers have not fired."""
    is_connected: bool = field(default=True, init=False)
    _stop_reading: Callable[[], object] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._channel.setblocking(False)
        self._stop_reading = self._runtime.add_reader(self._channel.fileno(), self._read)

    def wake(self) -> None:
        self._send(WAKE)

    def release(self) -> None:
        self._send(RELEASED)
        self._disconnect()

    def _send(self, message: bytes) -> None:
        with suppress(OSError):  # the witness was killed, or is not running now
            self._channel.send(message)

    def _disconnect(self) -> None:
        if self.is_connected:
            self.is_connected = False
            self._stop_reading()
            self._channel.close()

    def _read(self) -> None:
        if self.is_connected and receive(self._channel):
            self._on_wake()
        else:
            self._disconnect()


@define(eq=False)
class Witness:
    """A client's handle on its witness process, which starts when the first lease needs it.

    Without a witness, only this process renews its leases, and they expire after it dies.
    """

    _runtime: Runtime
    _endpoints: Callable[[], list[str]]
    """Returns the endpoints, the best one first."""
    _ca: str | None
    _token: str | None
    _etcd: dict[str, Any] | None = None
    """If the endpoints are those of etcd: see :class:`uring.client.witness.etcd.EtcdLease`."""
    _certificate: tuple[str, str] | None = None
    """The files of the client's own certificate and its key."""
    _control: socket.socket | None = field(default=None, init=False)
    _process: subprocess.Popen[bytes] | None = field(default=None, init=False)
    _has_failed: bool = field(default=False, init=False)
    """Whether a problem was logged: each renewal may have the same one."""

    def __attrs_post_init__(self) -> None:
        """Make the paths absolute, because the witness has another working directory."""
        if self._ca:
            self._ca = os.path.abspath(self._ca)
        if self._certificate:
            certificate, key = map(os.path.abspath, self._certificate)
            self._certificate = certificate, key

    def watch(
        self, on_wake: Callable[[], None], times: Iterable[float], **order: Any
    ) -> WatchedLease | None:
        """Register a lease with the witness, or return None if a witness cannot be started.

        The keyword arguments are passed to :class:`uring.client.witness.program.LeaseWatcher`.
        """
        order |= {
            "pid": os.getpid(),
            "endpoints": self._endpoints(),
            "headers": authorization(self._token),
            "ca": self._ca,
            "is_etcd": self._etcd is not None,  # for the witness of version 0.2
            "etcd": self._etcd,
            "certificate": self._certificate,
        }
        try:
            channel, memory = self._send(msgspec.json.encode(order), times)
        except OSError as error:
            self._disconnect()
            os.environ.pop(VARIABLE, None)  # the next renewal starts another witness
            self._warn(f"there is no witness for the leases: {error}")
            return None
        return WatchedLease(memory, channel, self._runtime, on_wake)

    def _warn(self, problem: str) -> None:
        if not self._has_failed:
            self._runtime.log.warn("{problem}", problem=problem)
        self._has_failed = True

    def _send(self, order: bytes, times: Iterable[float]) -> tuple[socket.socket, Any]:
        if sys.platform != "linux":
            raise OSError("it needs Linux")
        if has_gevent_without_threads():
            raise OSError("gevent cannot start it from a real thread; let gevent patch threads")
        with ExitStack() as stack:
            memory = stack.enter_context(_memory_file()).fileno()
            process = witness_program.open_pidfd(os.getpid())
            stack.callback(os.close, process)
            own, other = socket.socketpair()
            stack.enter_context(other)
            os.write(memory, array("d", times))
            socket.send_fds(self._connect(), [order], [other.fileno(), memory, process])
            return own, memoryview(mmap.mmap(memory, MEMORY_BYTES)).cast("d")

    def _connect(self) -> socket.socket:
        """Return the connection to a running witness.  Raises OSError if none can be started."""
        if self._process is not None and self._process.poll() is not None:
            code = self._process.returncode
            self._warn(f"the lease witness stopped with exit code {code}; starting another one")
            self._disconnect()
        if self._control is None:
            self._control = _inherited(self._runtime) or self._start()
            self._control.setblocking(False)
        return self._control

    def _start(self) -> socket.socket:
        own, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with other:
            self._process = subprocess.Popen(
                [interpreter(), *witness_program.interpreter_arguments()],
                cwd="/",
                stdin=other.fileno(),
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,  # it gets no signals from the terminal of the worker
            )
        return own

    def _disconnect(self) -> None:
        control, self._control = self._control, None
        if control is not None:
            control.close()

    async def close(self) -> None:
        """Stop the witness process that this client started, without revoking any leases."""
        self._disconnect()
        process, self._process = self._process, None
        if process is not None:
            process.kill()
            while process.poll() is None:
                await self._runtime.sleep(0.002)


def _memory_file() -> IO[bytes]:
    """Return an empty file without a name, if possible in memory."""
    if hasattr(os, "memfd_create"):
        return open(os.memfd_create("uring-lease"), "r+b")
    import tempfile

    return tempfile.TemporaryFile(dir="/dev/shm" if os.access("/dev/shm", os.W_OK) else None)


def _inherited(runtime: Runtime) -> socket.socket | None:
    """Return the connection to the witness that is the parent of this process, if there is one."""
    descriptor, _, inode = os.environ.get(VARIABLE, "").partition(":")
    try:
        # The descriptor may have been closed, and used for something else.
        if descriptor and os.fstat(int(descriptor)).st_ino == int(inode):
            return socket.socket(fileno=os.dup(int(descriptor)))
    except (OSError, ValueError) as error:
        runtime.log.info("cannot use the witness that started this process: {error}", error=error)
    return None


def interpreter() -> str:
    """Return the path of a Python interpreter, or raise FileNotFoundError if there is none.

    ``sys.executable`` is not always suitable: if Python is embedded, it names the host program.
    """
    candidates = (sys.executable or "", os.path.join(sys.exec_prefix, "bin", "python3"))
    for path in () if hasattr(sys, "frozen") else candidates:
        if os.path.basename(path).startswith(("python", "pypy")) and os.access(path, os.X_OK):
            return path
    raise FileNotFoundError("no Python interpreter was found")
