"""A shell into which a test types commands."""

import os
import re
import signal
import subprocess
import sys
import tty
from contextlib import suppress
from pathlib import Path
from threading import Condition, Thread

from tests.manual.pages import WrongPage
from tests.support.waiting import WAIT_SECONDS, TimedOut

_STYLE = re.compile(r"\x1b\[[\d;?]*[A-Za-z]")

_START_SHELL = """
import os, signal
for number in (signal.SIGINT, signal.SIGPIPE, signal.SIGXFSZ):
    signal.signal(number, signal.SIG_DFL)
os.execl("/bin/bash", "/bin/bash", "--noprofile", "--norc")
"""
"""Tests in the background ignore Ctrl-C, and a shell cannot undo that.  Python ignores the rest."""


class Terminal:
    """The shell has a process group of its own.

    Its output is a pseudo-terminal, so that programs write whole lines, in the format for people.
    """

    def __init__(self, folder: Path, environment: dict[str, str]) -> None:
        self.output = ""
        self._position = 0
        """Where the next search in the output begins."""
        self._changed = Condition()
        ours, theirs = os.openpty()
        tty.setraw(theirs)
        lifeline, self._lifeline = os.pipe()
        self._shell = subprocess.Popen(
            [sys.executable, "-I", "-S", "-c", _START_SHELL],
            cwd=folder,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=theirs,
            stderr=theirs,
            text=True,
            bufsize=1,
            start_new_session=True,
            pass_fds=[lifeline],
        )
        os.close(theirs)
        os.close(lifeline)
        # The programs also end if the process of the tests is killed.
        self._shell.stdin.write(f"( (read <&{lifeline}; kill 0) & )\n")
        self._shell.stdin.write("trap : INT\n")  # like an interactive shell, it survives Ctrl-C
        self._reader = Thread(target=self._read, args=[ours], daemon=True)
        self._reader.start()

    def _read(self, descriptor: int) -> None:
        # Linux reports the end of the last writer as an error.
        with open(descriptor, encoding="utf-8", errors="replace") as lines, suppress(OSError):
            for line in lines:
                with self._changed:
                    self.output += _STYLE.sub("", line)
                    self._changed.notify_all()

    def _search(self, pattern: str, seconds: float, error: type[Exception]) -> re.Match[str]:
        search = re.compile(pattern, re.MULTILINE).search
        with self._changed:
            found = self._changed.wait_for(lambda: search(self.output, self._position), seconds)
        if found is None:
            raise error(f"no {pattern!r} at the end of:\n{self.output[-5000:]}")
        return found

    def type(self, line: str) -> None:
        with self._changed:
            self.output += f"$ {line}\n"
            self._position = len(self.output)
        self._shell.stdin.write(line + "\n")

    def run(self, line: str, fails: bool = False) -> None:
        """Type a command, and wait for its end.  Raises WrongPage if it ends in the other way."""
        self.type(line)
        if self._has_failed() != fails:
            outcome = "succeeded" if fails else "failed"
            raise WrongPage(f"{line} has {outcome}:\n{self.output[-5000:]}")

    def interrupt(self) -> None:
        """Press Ctrl-C, and wait for the end of the command."""
        os.killpg(self._shell.pid, signal.SIGINT)
        self._has_failed()

    def _has_failed(self) -> bool:
        self._shell.stdin.write("printf '\\n[exit code %s]\\n' $?\n")
        return self._search(r"^\[exit code (\d+)\]$", WAIT_SECONDS, TimedOut)[1] != "0"

    def until(self, pattern: str, seconds: float = WAIT_SECONDS) -> re.Match[str]:
        """Wait for a match after the last command, and after the last match.  Raises WrongPage."""
        # A missing line usually means wrong output, which a retry must not hide.
        found = self._search(pattern, seconds, WrongPage)
        self._position = found.end()
        return found

    def kill(self) -> None:
        os.killpg(self._shell.pid, signal.SIGKILL)
        self.close()

    def close(self) -> None:
        """End all programs, and wait for them."""
        if self._shell.returncode is not None:
            return
        for number in (signal.SIGTERM, signal.SIGKILL):
            with suppress(ProcessLookupError):
                os.killpg(self._shell.pid, number)
            self._reader.join(WAIT_SECONDS)
        self._shell.communicate()
        os.close(self._lifeline)
