"""Tells the terminal whether a node under twistd has started.

twistd shows only the first 100 bytes of an error, as a bytes literal.  It waits forever if the
daemon exits in any other way, and reports success before the reactor runs.
"""

import os
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

from attrs import define, field
from twisted.logger import Logger

from uring.server.twistd.logfile import NodeLog
from uring.server.twistd.names import file_name
from uring.utils.inputs.escaping import one_line
from uring.utils.reactor.twistd_hooks import Start, hook_log_file, hook_start, is_twistd

SETTLE_SECONDS = 3.0
"""How long the terminal waits for the peers' answers to ``--bootstrap``, which can end the node."""
POLL_SECONDS = 0.02
_STARTED = b"0"
_FAILED = b"1"
_STDERR = 2

_log = Logger(namespace="uring")


@define
class Launch:
    """Does nothing unless twistd runs the process."""

    _reactor: Any
    _node_id: int
    _is_settled: Callable[[], bool]
    """Returns whether the node knows that its peers let it run."""
    _config: dict[str, Any] = field(factory=dict, init=False)
    """twistd's options, once it has begun to start the application."""
    _log_file: NodeLog | None = field(default=None, init=False)
    _terminal: int | None = field(default=None, init=False)
    """A copy of stderr, which a daemon closes.  None once the start has ended."""
    _status: int | None = field(default=None, init=False)
    """The pipe to a daemon's waiting parent."""

    def install(self) -> None:
        """Call this before twistd opens its log."""
        if is_twistd():
            hook_log_file(self._reactor, self._open_log)
            hook_start(self._start)

    @property
    def is_detached(self) -> bool:
        """Whether the process neither belongs to a terminal nor logs to one."""
        return self._log_file is not None or not self._config.get("nodaemon", True)

    @property
    def _has_parent(self) -> bool:
        """Whether twistd has forked, and its first process is still waiting."""
        return self._status is not None and "statusPipe" in self._config

    # -- the log -----------------------------------------------------------------------------------

    def _open_log(self, named: str | None) -> NodeLog:
        try:
            self._log_file = NodeLog.at(named or file_name(self._node_id, "log"))
        except OSError as error:
            raise SystemExit(
                f"uring: cannot write the log {error.filename}: {error.strerror}; name another "
                "file with twistd --logfile"
            ) from None
        return self._log_file

    def reopen_log(self) -> None:
        if self._log_file is None:
            return
        try:
            self._log_file.reopen()
        except OSError as error:
            _log.error(
                "cannot reopen {path}: {reason}; the log continues in the previous file.  Let the "
                "node's user write to it and to its folder, and send SIGHUP again",
                path=self._log_file.path,
                reason=error.strerror,
            )

    # -- the start ---------------------------------------------------------------------------------

    def _start(self, config: dict[str, Any], start: Start) -> None:
        self._config = config
        self._terminal = os.dup(_STDERR)
        pipe = -1
        if not config["nodaemon"]:
            pipe, self._status = os.pipe()
        try:
            if self._log_file is not None and config["uid"] is not None:
                self._log_file.give_to(config["uid"])
            start(partial(self._wait_in_parent, pipe))
        except (Exception, SystemExit) as error:
            reason = _reason_of(error)
            if not isinstance(error, SystemExit | OSError):
                _log.failure("the start has failed")
            _log.critical("uring stops: {reason}", reason=reason)
            self.fail(reason)
            raise SystemExit(1) from None
        deadline = self._reactor.seconds() + SETTLE_SECONDS
        self._reactor.callLater(0, self._succeed, deadline)

    def _succeed(self, deadline: float) -> None:
        if self._is_settled() or self._reactor.seconds() >= deadline:
            self._end(_STARTED)
        else:
            self._reactor.callLater(POLL_SECONDS, partial(self._succeed, deadline))

    def fail(self, reason: str) -> None:
        """Delete the pidfile.  During the start, print the reason, unless the log does that."""
        if self._has_parent:
            self._config["pidfile"] = ""  # the parent deletes it
        self._remove_pidfile()
        if self._terminal is not None and (self.is_detached or self._config["syslog"]):
            with suppress(OSError):  # the terminal is gone
                _print(self._terminal, reason)
        self._end(_FAILED)

    def _end(self, status: bytes) -> None:
        if self._status is not None:
            with suppress(BrokenPipeError):  # the user has pressed Ctrl-C
                os.write(self._status, status)
            if status == _STARTED:  # otherwise, the parent waits for this process's exit
                os.close(self._status)
        if self._terminal is not None:
            os.close(self._terminal)
        self._status = self._terminal = None

    def _wait_in_parent(self, pipe: int) -> int:
        """Return twistd's exit code.  Unlike the daemon, this process can still be root's."""
        assert self._status is not None
        os.close(self._status)
        status = os.read(pipe, 1)
        if status == _STARTED:
            return 0
        if not status:
            place = "its log" if self._log_file is None else self._log_file.path
            _print(_STDERR, f"the daemon has exited while it was starting; see {place}")
        self._remove_pidfile()
        os.read(pipe, 1)  # a second attempt needs the daemon's ports and its data directory
        return 1

    def _remove_pidfile(self) -> None:
        """twistd does that only if the reactor returns."""
        if pidfile := self._config.get("pidfile"):
            self._config["pidfile"] = ""
            with suppress(OSError):
                os.unlink(pidfile)


def _reason_of(error: BaseException) -> str:
    if isinstance(error, SystemExit) and not isinstance(error.code, str):
        # twistd has logged why, and has no other exit with a mere code.
        return "cannot change the user or the group; start twistd as root, or omit --uid and --gid"
    return str(error).removeprefix("uring: ") or type(error).__name__


def _print(descriptor: int, reason: str) -> None:
    os.write(descriptor, os.fsencode(f"uring: {one_line(reason)}\n"))
