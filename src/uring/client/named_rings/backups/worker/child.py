"""Runs the backup's child process, and kills it if it hangs."""

from __future__ import annotations

import os
import socket
from collections.abc import Callable
from typing import IO, TypeVar

import msgspec

from uring.client.named_rings.backups.messages import (
    Failed,
    Locking,
    Message,
    Reply,
    Request,
    Working,
)
from uring.client.named_rings.backups.options import BackupOptions
from uring.client.named_rings.backups.stores.location import is_bucket
from uring.client.named_rings.backups.worker.process import Process
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.folders.tree import shown

R = TypeVar("R", bound=Message)
PROGRAM = "uring.client.named_rings.backups.copier"
DATABASE_SECONDS = 2.0
"""How long the child may hold a database without progress.  Writers may be waiting for it."""
STALL_SECONDS = 30.0
"""How long it may otherwise go without progress."""
EXIT_SECONDS = 1.0
_DECODER: msgspec.json.Decoder[Reply] = msgspec.json.Decoder(Reply)


class Child:
    """Only :meth:`kill` can be called from a second thread."""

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
        """Start a process in place of the previous one.  Raises BackupError."""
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

    def call(self, request: Request, kind: type[R]) -> R:
        """Return the reply.  Raises BackupError."""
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
        except (OSError, msgspec.DecodeError):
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
