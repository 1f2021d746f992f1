"""Hooks into twistd, which offers none for its log file or for a daemon's start."""

import fcntl
import os
import signal
import sys
from collections.abc import Callable
from functools import partial
from typing import Any, BinaryIO

from twisted.logger import textFileLogObserver
from twisted.python.logfile import LogFile

_MODULE = "twisted.scripts._twistd_unix"

type Start = Callable[[Callable[[], int]], None]
"""Starts the application.  A daemon's parent calls the argument, and exits with its result."""


def is_twistd() -> bool:
    return _MODULE in sys.modules


def hook_log_file(reactor: Any, open_log: Callable[[str | None], LogFile]) -> None:
    """If twistd logs to a file, let ``open_log`` open it.  That gets the value of ``--logfile``."""
    kind = sys.modules[_MODULE].UnixAppLogger
    original = kind._getLogObserver

    def create_observer(logger: Any) -> Any:
        named = logger._logfilename
        if logger._syslog or named == "-" or (logger._nodaemon and not named):
            return original(logger)
        file: Any = open_log(named)
        if not signal.getsignal(signal.SIGUSR1):
            signal.signal(signal.SIGUSR1, lambda *arguments: reactor.callFromThread(file.rotate))
        return textFileLogObserver(file)

    kind._getLogObserver = create_observer


def hook_start(around: Callable[[dict[str, Any], Start], None]) -> None:
    """Call ``around`` with twistd's options, in place of the application's start."""
    kind = sys.modules[_MODULE].UnixApplicationRunner
    original = kind.startApplication

    def start(runner: Any, application: Any, wait_in_parent: Callable[[], int]) -> None:
        runner._waitForStart = lambda pipe: wait_in_parent()
        original(runner, application)

    kind.startApplication = lambda runner, it: around(runner.config, partial(start, runner, it))


class AppendingLogFile(LogFile):
    """A log that other programs can truncate or move."""

    @property
    def file(self) -> BinaryIO:
        return self._file

    def _openFile(self) -> None:
        super()._openFile()
        # Otherwise, logrotate's copytruncate would leave a hole before the next line.
        fcntl.fcntl(self._file, fcntl.F_SETFL, os.O_APPEND)

    def reopen(self) -> None:
        """Raise OSError if that is impossible, and then keep writing to the previous file."""
        previous = self._file
        self._openFile()
        previous.close()
