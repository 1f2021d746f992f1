"""The worker's end of its child process: starts it, sends it requests, and kills it if it hangs.

The child sends heartbeats until it replies, so a long pass is not mistaken for a hanging mount.
"""

import os
import signal
import socket
import sys
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path
from typing import IO

import msgspec

import uring
from uring.client.named_rings.errors import BackupError, shown
from uring.client.ring_files.backups.shared.location import is_bucket
from uring.client.ring_files.backups.shared.messages import (
    Failed,
    Locking,
    Message,
    Reply,
    Request,
    Working,
)
from uring.client.ring_files.backups.shared.options import BackupOptions
from uring.client.witness.launcher import interpreter
from uring.utils.runtime.monkey_patching import for_threads

PROGRAM = "uring.client.ring_files.backups.copier"
DATABASE_SECONDS = 2.0
"""How long the child may send no heartbeat while it locks a database, before it is killed."""
STALL_SECONDS = 30.0
"""How long the child may send no heartbeat before the worker kills it."""
EXIT_SECONDS = 1.0
_DECODER: msgspec.json.Decoder[Reply] = msgspec.json.Decoder(Reply)


class Child:
    """The worker's connection to its child.  Only :meth:`kill` is safe in a second thread."""

    def __init__(self, options: BackupOptions, directory: str) -> None:
        self.on_last_resort: Callable[[str], None] = lambda path: None
        self._options = options
        self._directory = directory
        self._process: Process | None = None
        self._socket_and_replies: tuple[socket.socket, IO[bytes]] | None = None
        self._is_killed = False

    @property
    def is_running(self) -> bool:
        return not self._is_killed and self._has_process()

    def start(self) -> None:
        self.close()
        if self._has_process():
            raise self._hanging()  # each further process would hang in the kernel, too
        options = self._options
        arguments = os.getpid(), options.root, self._directory, options.location, options.keep
        own, other = socket.socketpair()
        self._socket_and_replies = own, own.makefile("rb")
        self._is_killed = False
        try:
            with other:
                self._process = Process(PROGRAM, arguments, other.fileno())
        except OSError as error:
            raise BackupError(f"its child process cannot be started: {error}") from error

    def call[R: Message](self, request: Request, kind: type[R]) -> R:
        """Send a request, and return the reply, whose class is ``kind``.  Raises BackupError."""
        assert self._socket_and_replies is not None
        connection, replies = self._socket_and_replies
        reply: Reply = Working(holds_database=False)
        try:
            connection.settimeout(STALL_SECONDS)
            connection.sendall(request.encode())
            while isinstance(reply, Working):
                connection.settimeout(DATABASE_SECONDS if reply.holds_database else STALL_SECONDS)
                reply = _DECODER.decode(replies.readline())
                if isinstance(reply, Locking):
                    self.on_last_resort(reply.path)
                    reply = Working(holds_database=True)
        except TimeoutError:
            self.kill()
            if isinstance(reply, Working) and reply.holds_database:
                text = f"has held a database for {DATABASE_SECONDS:g} s without progress"
                raise BackupError(f"its child process {text}, and was killed") from None
            raise self._hanging() from None
        except OSError, msgspec.DecodeError:
            self.kill()
            raise BackupError("its child process has exited; see the worker's log") from None
        if isinstance(reply, Failed):
            raise reply.as_error()
        assert isinstance(reply, kind), reply
        return reply

    def kill(self) -> None:
        self._is_killed = True
        if self._process is not None:
            self._process.kill()

    def close(self) -> None:
        self.kill()
        for each in self._socket_and_replies or ():
            each.close()
        self._socket_and_replies = None
        if self._process is not None:
            self._process.wait(EXIT_SECONDS)

    def _has_process(self) -> bool:
        return self._process is not None and not self._process.has_exited()

    def _hanging(self) -> BackupError:
        location = self._options.location
        place = "the connection to" if is_bucket(location) else "the volume of"
        return BackupError(
            f"its child process hangs; check {place} {shown(location)}, and the worker's own disk"
        )


# -- starting a process from any thread ------------------------------------------------------------
#
# ``subprocess`` cannot do that if gevent has patched it, but not the threads.

_POLL_SECONDS = 0.002


class Process:
    """Starts ``python -m module`` from any thread.  The module must close inherited descriptors."""

    def __init__(self, module: str, arguments: Iterable[object], standard_input: int) -> None:
        python = interpreter()
        # The child imports what this process has imported, but no agent that starts with Python.
        paths = (Path(uring.__file__).parents[1], *map(os.path.abspath, sys.path))
        self.pid: int = for_threads(os, "posix_spawn")(
            python,
            [python, "-S", "-P", "-m", module, *map(str, arguments)],
            {**os.environ, "PYTHONPATH": os.pathsep.join(map(str, paths))},
            file_actions=[(os.POSIX_SPAWN_DUP2, standard_input, 0)],
            # Ctrl-C must not reach it.  Builds for an old glibc, such as conda's, lack ``setsid``.
            setpgroup=0,
            setsigmask=[signal.SIGTTOU],  # or writing to the terminal could suspend it
        )
        self._has_exited = False

    def has_exited(self) -> bool:
        if not self._has_exited:
            try:
                self._has_exited = for_threads(os, "waitpid")(self.pid, os.WNOHANG)[0] != 0
            except ChildProcessError:  # the program reaps all of its children
                self._has_exited = True
        return self._has_exited

    def kill(self) -> None:
        if not self.has_exited():  # or its ID could be another process's
            with suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)

    def wait(self, seconds: float) -> None:
        deadline = time.monotonic() + seconds
        while not self.has_exited() and time.monotonic() < deadline:
            time.sleep(_POLL_SECONDS)
