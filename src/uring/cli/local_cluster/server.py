"""A node in a process of its own."""

from __future__ import annotations

import os
import shutil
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
"""The end of a node's output that is kept for error messages."""


class NodeStopped(Exception):
    """A node's process has ended by itself; the text has the end of its output."""


def default_reactor() -> Any:
    """Import Twisted's reactor, which installs it."""
    from twisted.internet import reactor

    return reactor


@define(eq=False, slots=False)
class UringServer(ProcessProtocol):
    """One node: ``twistd -n uring`` with this interpreter and its modules."""

    node_id: int
    port: int
    peers: list[str] = field(factory=list, kw_only=True)
    advertise: str | None = field(default=None, kw_only=True)
    """The address for its peers, if it is not the one where the node listens."""
    bootstrap: bool = field(default=False, kw_only=True)
    host: str = field(default="127.0.0.1", kw_only=True)
    data_dir: Path = field(kw_only=True)
    options: Sequence[str] = field(default=(), kw_only=True)
    """More options of its command line."""
    log_file: Path | None = field(default=None, kw_only=True)
    """The file for its output."""
    environment: Mapping[str, str] = field(factory=dict, kw_only=True)
    launcher: Sequence[str] = field(default=("-m", "uring.cli.local_cluster.node"), kw_only=True)
    """The interpreter's arguments that start ``twistd``."""
    on_exit: Callable[[UringServer, int | None], None] | None = field(default=None, kw_only=True)
    """Called with the server and the exit code when the process ends by itself."""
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
        """Return the ID of its process, None if there is none."""
        return self.transport.pid if self.running else None

    def output(self) -> str:
        """Return the end of the node's output since its last start."""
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

    def reset(self) -> None:
        """Delete the node's data.  Refuses anything that does not look like a data directory."""
        if self.running:
            raise RuntimeError(f"node {self.node_id} is running")
        if not self.data_dir.name.startswith("raft-leveldb-"):
            raise ValueError(f"{self.data_dir} is not named raft-leveldb-*: not deleted")
        shutil.rmtree(self.data_dir, ignore_errors=True)

    def start(self) -> None:
        """Start the process.  The node serves a moment later."""
        if self.running:
            raise RuntimeError(f"node {self.node_id} is already running")
        self._is_stopping = False
        self._output = b""
        self._exit = Deferred()
        self._exit.addCallback(self._call_on_exit)
        self.data_dir.parent.mkdir(parents=True, exist_ok=True)
        if self.log_file is not None:
            self._log = self.log_file.open("ab")
        # The node imports the same modules as this process, whether uring is installed or not.
        paths = (self.environment.get("PYTHONPATH"), *sys.path)
        path = {"PYTHONPATH": os.pathsep.join(filter(None, paths))}
        environment = {**os.environ, **self.environment, **path}
        command = self.command()
        self._reactor.spawnProcess(
            self, command[0], command, env=environment, path=str(self.data_dir.parent)
        )

    def outReceived(self, data: bytes) -> None:
        """Write output to the log file, and keep the end of it."""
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
        """Return a Deferred that fires with the exit code (None after a signal) at the end."""
        if self._exit is None:
            raise RuntimeError(f"node {self.node_id} was never started")
        waiter: Deferred[int | None] = Deferred()

        def forward(code: int | None) -> int | None:
            waiter.callback(code)
            return code

        self._exit.addCallback(forward)
        return waiter

    def signal(self, name: str) -> None:
        """Send a signal ("KILL", "STOP", "CONT", "TERM"); do nothing if the process has ended."""
        if self.running:
            # It may have ended already, before all of its output was read.
            with suppress(ProcessExitedAlready):
                # Twisted knows only some signals by name.
                self.transport.signalProcess(signal.Signals[f"SIG{name}"])

    async def die(self) -> None:
        """Kill the node as a power cut would, and return when it is gone."""
        await self.stop(signal_name="KILL")

    async def stop(self, timeout: float = 5.0, *, signal_name: str = "TERM") -> int | None:
        """Ask the node to stop, kill it after ``timeout`` seconds; return its exit code."""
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
