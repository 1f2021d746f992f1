"""Keeps the node running, on a socket that stays open between its processes."""

import errno
import os
import socket
import subprocess
import sys
import time
from contextlib import suppress
from pathlib import Path

from uring.cli.one_machine import signals
from uring.cli.one_machine.folder import NODE_LOCK, REFUSED, NodeFolder
from uring.cli.progress import warn
from uring.utils.backoff import backoff_delay

HOST = "127.0.0.1"
PORTS = range(7481, 7981)
"""Apart from the ports of a three-node cluster, and from those that web servers prefer."""
FAILED_STARTS_MAX = 5
STOP_SECONDS = 10.0
SILENT_SECONDS = 10.0
"""How long the node may take to start, or to answer a ping, before that is reported."""
_PING_SECONDS = 1.0
_TUNING = tuple(
    f"URING_{name}"
    for name in (
        *("BACKUP_", "CACHE_MB", "CLUSTER_NAME", "DISK_RESERVE_MB", "HISTORY_", "JOURNAL_MB"),
        *("LIMIT", "MAX_CONNECTIONS", "QUOTA_MB", "SNAPSHOT_", "TRAILING_ENTRIES", "UP_DIR"),
    )
)
"""The prefixes of the variables that the node gets.  Others could give it peers or more ports."""


def listen(port: int | None) -> socket.socket:
    """Listen on ``port``, or on the first free one of PORTS.  Raises ValueError."""
    for each in PORTS if port is None else [port]:
        try:
            return socket.create_server((HOST, each))
        except OSError as error:
            if port is not None or error.errno != errno.EADDRINUSE:
                reason = os.strerror(error.errno or 0)
                raise ValueError(
                    f"port {each} on {HOST} cannot be used ({reason}); choose another --port"
                ) from None
    raise ValueError(f"there is no free port from {PORTS[0]} to {PORTS[-1]}; choose a --port")


class SupervisedNode:
    """Starts the node.  The caller reaps :attr:`process`, and calls :meth:`check` regularly."""

    def __init__(self, folder: NodeFolder, lock: int, listener: socket.socket, alias: Path) -> None:
        self.address = f"{HOST}:{listener.getsockname()[1]}"
        self.is_ready = False
        self.has_failed = False
        """Whether the node cannot start, and is not tried again."""
        self._folder = folder
        self._alias = alias
        """The folder's path before its symbolic links were resolved."""
        self._lock = lock
        self._listener = listener
        self._has_served = False
        self._failed_starts = 0
        self._restart_at: float | None = None
        self._start()

    def _start(self) -> None:
        # Running workers may hold locks, which a new, empty node would grant again.
        mode = "reopen" if self._has_served else "create"
        # A copy can arrive after the node has exited, which then could not mark it.
        with suppress(OSError):
            if self._has_served and not os.path.samefile(self._lock, self._folder.path / NODE_LOCK):
                mode = "replaced"
        arguments = [str(self._folder.path), str(self._listener.fileno()), mode, str(self._alias)]
        self._channel, other = socket.socketpair()
        self._channel.setblocking(False)
        self._asked_at = time.monotonic()
        self._has_answered = False
        self._is_silent = False
        self._was_pinged = False
        with other, signals.blocked():
            self.process = subprocess.Popen(
                [sys.executable, "-P", "-m", "uring.cli.one_machine.node_program", *arguments],
                stdin=other.fileno(),
                stdout=subprocess.DEVNULL,
                env=_environment(),
                pass_fds=(self._lock, self._listener.fileno()),
                start_new_session=True,
            )

    def check(self) -> None:
        if self.has_failed:
            return
        if self._restart_at is None:
            self._check_process()
        elif time.monotonic() >= self._restart_at:
            self._restart_at = None
            try:
                self._start()
            except OSError as error:  # for example, there is no memory
                self._on_exit(f"cannot be run ({error.strerror})")

    def _check_process(self) -> None:
        with suppress(BlockingIOError, ConnectionError):
            if self._channel.recv(1):
                self.is_ready = True
                self._has_served = True
                self._has_answered = True
        if (code := self.process.returncode) is not None:
            self._on_exit("was killed" if code < 0 else f"stopped with exit code {code}")
        else:
            with suppress(OSError):  # the node may have just exited, or the terminal may be gone
                self._check_silence()

    def _check_silence(self) -> None:
        """Report a node that hangs.  It is not killed, because it may be waiting for its disk."""
        waited = time.monotonic() - self._asked_at
        if not self._has_answered:
            if waited >= SILENT_SECONDS and not self._is_silent:
                self._is_silent = True
                self._report_silence(waited)
        elif self._is_silent:
            self._is_silent = False
            if self._was_pinged:
                warn("the node responds again")
        elif waited >= _PING_SECONDS:
            self._asked_at = time.monotonic()
            self._has_answered = False
            self._was_pinged = True
            self._channel.send(b"?")

    def _report_silence(self, seconds: float) -> None:
        node = f"the node (process {self.process.pid})"
        if self.is_ready:
            warn(
                f"{node} has not responded for {seconds:.0f} s; check its disk, or restart it with "
                "kill -KILL"
            )
        else:
            warn(f"{node} is still starting after {seconds:.0f} s; the CPU or disk may be busy")

    def _on_exit(self, how: str) -> None:
        self._channel.close()
        self._failed_starts = 0 if self.is_ready else self._failed_starts + 1
        self.is_ready = False
        code = self.process.returncode
        is_refused = code == REFUSED or (not self._has_served and code >= 0)
        if is_refused or self._failed_starts >= FAILED_STARTS_MAX:
            self.has_failed = True
            return
        self._restart_at = time.monotonic() + backoff_delay(self._failed_starts, 0.2, 5)
        with suppress(OSError):  # the terminal may be gone
            warn(f"the node {how}; restarting it")

    def close(self) -> None:
        """Stop the node, and wait for it."""
        self._channel.close()
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(STOP_SECONDS if self.is_ready else 0)
        self.process.kill()
        self.process.wait()


def _environment() -> dict[str, str]:
    # Only the command reports to systemd.
    withheld = ("URING_", "NOTIFY_SOCKET", "WATCHDOG_")
    kept = {
        name: value
        for name, value in os.environ.items()
        if name.startswith(_TUNING) or not name.startswith(withheld)
    }
    # The usual default exceeds many limits on open files, which would cause a warning.
    kept.setdefault("URING_MAX_CONNECTIONS", "4096")
    # No other node knows this secret, so none can connect or be added.
    return {**kept, "URING_PEER_SECRET": os.urandom(32).hex()}
