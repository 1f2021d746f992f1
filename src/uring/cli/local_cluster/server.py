"""Runs one node as a child process."""

import os
import signal
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO, cast

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.internet.error import ProcessDone, ProcessExitedAlready
from twisted.internet.protocol import ProcessProtocol
from twisted.python.failure import Failure

KEPT_BYTES = 16_384
"""How much of a node's most recent output is kept for error messages."""


class NodeStopped(Exception):
    """A node's process exited unexpectedly.  The message includes the tail of its output."""


def default_reactor() -> Any:
    """Return Twisted's global reactor.

    The import is lazy, because importing the reactor installs it as a side effect.
    """
    from twisted.internet import reactor

    return reactor


@define(eq=False, slots=False)
class UringServer(ProcessProtocol):
    """One node, run as ``twistd -n uring`` with the current interpreter and import path."""

    node_id: int
    port: int
    peers: list[str] = field(factory=list, kw_only=True)
    advertise: str | None = field(default=None, kw_only=True)
    """The address that peers should use, if it differs from the listening address."""
    bootstrap: bool = field(default=False, kw_only=True)
    host: str = field(default="127.0.0.1", kw_only=True)
    data_dir: Path = field(kw_only=True)
    options: Sequence[str] = field(default=(), kw_only=True)
    """Additional command line options for the node."""
    log_file: Path | None = field(default=None, kw_only=True)
    """The file that the node's stdout and stderr are appended to."""
    environment: Mapping[str, str] = field(factory=dict, kw_only=True)
    launcher: Sequence[str] = field(default=("-m", "uring.cli.local_cluster.node"), kw_only=True)
    """The Python interpreter arguments that launch ``twistd``."""
    on_exit: Callable[[UringServer, int | None], None] | None = field(default=None, kw_only=True)
    """Called with the server and its exit code if the process exits unexpectedly."""
    _reactor: Any = field(factory=default_reactor, kw_only=True)
    transport: Any = field(default=None, init=False)
    _exit: Deferred[int | None] | None = field(default=None, init=False)
    _output: bytes = field(default=b"", init=False)
    _log: BinaryIO | None = field(default=None, init=False)
    _is_stopping: bool = field(default=False, init=False)

    @property
    def address(self) -> str:
        """Where the node listens, as host:port."""
        return f"{self.host}:{self.port}"

    @property
    def running(self) -> bool:
        return self._exit is not None and not self._exit.called

    def pid(self) -> int | None:
        """Return the node's process ID, or None if it is not running."""
        return self.transport.pid if self.running else None

    def output(self) -> str:
        """Return the tail of the node's output since it was last started."""
        return self._output.decode("utf-8", "replace")

    def command(self) -> list[str]:
        return [sys.executable, *self.launcher, "-n", "--pidfile=", "uring", *self.arguments()]

    def arguments(self) -> list[str]:
        words = ["-e", self.address, "-i", str(self.node_id), "-d", str(self.data_dir.absolute())]
        for peer in self.peers:
            words += ["-p", peer]
        if self.advertise is not None:
            words += ["--advertise", self.advertise]
        if self.bootstrap:
            words.append("-b")
        return [*words, *self.options]

    def start(self) -> None:
        """Start the process, without waiting for the node to become ready."""
        if self.running:
            raise RuntimeError(f"node {self.node_id} is already running")
        self._is_stopping = False
        self._output = b""
        self._exit = Deferred()
        self._exit.addCallback(self._call_on_exit)
        self.data_dir.parent.mkdir(parents=True, exist_ok=True)
        if self.log_file is not None:
            self._log = self.log_file.open("ab")
        # Pass on sys.path, so that the node imports the same code even if uring is not installed.
        paths = (self.environment.get("PYTHONPATH"), *sys.path)
        path = {"PYTHONPATH": os.pathsep.join(filter(None, paths))}
        environment = {**os.environ, **self.environment, **path}
        command = self.command()
        self._reactor.spawnProcess(
            self, command[0], command, env=environment, path=str(self.data_dir.parent)
        )

    def outReceived(self, data: bytes) -> None:
        """Write output to the log file, and keep its tail in memory."""
        self._output = (self._output + data)[-KEPT_BYTES:]
        if self._log is not None:
            self._log.write(data)
            self._log.flush()

    errReceived = outReceived

    def processEnded(self, reason: Failure) -> None:
        if self._log is not None:
            self._log.close()
        assert self._exit is not None
        self._exit.callback(0 if reason.check(ProcessDone) else cast(Any, reason.value).exitCode)

    def _call_on_exit(self, code: int | None) -> int | None:
        if not self._is_stopping and self.on_exit is not None:
            self.on_exit(self, code)
        return code

    def ended(self) -> Deferred[int | None]:
        """Return a Deferred that fires with the exit code, or None if killed by a signal."""
        if self._exit is None:
            raise RuntimeError(f"node {self.node_id} was never started")
        waiter: Deferred[int | None] = Deferred()

        def forward(code: int | None) -> int | None:
            waiter.callback(code)
            return code

        self._exit.addCallback(forward)
        return waiter

    def signal(self, name: str) -> None:
        """Send a signal ("KILL", "STOP", "CONT", "TERM"), unless the process has exited."""
        if self.running:
            # The process may already have exited: ``running`` stays true until all of its output
            # has been read.
            with suppress(ProcessExitedAlready):
                # Pass the signal's number, because Twisted recognizes only a few names.
                self.transport.signalProcess(signal.Signals[f"SIG{name}"])

    async def die(self) -> None:
        """Kill the node with SIGKILL to simulate a crash, and wait for it to exit."""
        await self.stop(signal_name="KILL")

    async def stop(self, timeout: float = 5.0, *, signal_name: str = "TERM") -> int | None:
        """Stop the node, killing it after ``timeout`` seconds, and return its exit code."""
        if self._exit is None:
            return None
        self._is_stopping = True
        self.signal(signal_name)
        killer = self._reactor.callLater(timeout, self.signal, "KILL")
        try:
            return await self.ended()
        finally:
            if killer.active():
                killer.cancel()
