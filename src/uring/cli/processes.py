"""Finds, signals and waits for all processes of a user's command."""

import os
import select
import signal
import time
from abc import ABC, abstractmethod
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress
from math import inf
from threading import Lock, active_count

from uring.client.witness.program import open_pidfd, seconds, signal_pidfd

POLL_SECONDS_MIN = 0.002
POLL_SECONDS_MAX = 0.1
POLL_SECONDS_PER_THREAD = 0.0002


class Processes(ABC):
    """The processes of one or more commands."""

    @abstractmethod
    def add(self, pid: int) -> None: ...

    @abstractmethod
    def forget(self, pid: int) -> None: ...

    @abstractmethod
    def is_running(self) -> bool: ...

    @abstractmethod
    def send(self, number: int) -> None: ...

    @abstractmethod
    def of(self, pids: Iterable[int]) -> Processes:
        """Return the processes of the commands ``pids``."""

    def terminate(self, grace: float, kill_by: Callable[[], float] = lambda: inf) -> None:
        """Send SIGTERM, and SIGKILL after ``grace`` seconds, but no later than ``kill_by()``."""
        began = seconds()
        self.send(signal.SIGTERM)
        while (left := min(began + grace, kill_by()) - seconds()) > 0 and self.is_running():
            time.sleep(min(left, _pause(began)))
        self.send(signal.SIGKILL)

    def kill(self, until: float = inf) -> None:
        """Keep sending SIGKILL until all processes have exited, or until the time ``until``."""
        began = seconds()
        while self.is_running() and seconds() < until:
            self.send(signal.SIGKILL)
            time.sleep(_pause(began))


def _pause(began: float) -> float:
    """Return a pause that grows with time, and with the threads that may be polling too."""
    pause = POLL_SECONDS_MIN + (seconds() - began) / 8 + active_count() * POLL_SECONDS_PER_THREAD
    return min(POLL_SECONDS_MAX, pause)


class ProcessTree(Processes):
    """A set of processes and their descendants.

    The processes are tracked individually, because the command cannot have its own process group.
    It must stay in the terminal's foreground group to read input and receive Ctrl-C.
    """

    def __init__(self, on_descendant: Callable[[int], None] = lambda pid: None) -> None:
        self._on_descendant = on_descendant
        self._pidfds: dict[int, int | None] = {}
        """Maps each PID to its pidfd, or to None if the system has no pidfds.  Unlike a PID, a
        pidfd can never come to refer to another process."""

    def add(self, pid: int) -> None:
        """Track a process.  It stays tracked even if its parent exits."""
        if self._is_running(pid):
            return
        try:
            self._pidfds[pid] = open_pidfd(pid)
        except ProcessLookupError:
            pass
        except OSError:
            self._pidfds[pid] = None

    def send(self, number: int) -> None:
        found = list(filter(self._is_running, self._pidfds))
        for pid in found:
            # Suspend the process, so that it cannot fork while its children are being listed.
            self._signal(pid, signal.SIGSTOP)
            for child in children(pid):
                if not self._is_running(child):
                    self.add(child)
                    self._on_descendant(child)
                    found.append(child)
        for pid in found:
            self._signal(pid, number)
            self._signal(pid, signal.SIGCONT)

    def is_running(self) -> bool:
        return any(map(self._is_running, list(self._pidfds)))

    def forget(self, pid: int) -> None:
        if (pidfd := self._pidfds.pop(pid, None)) is not None:
            os.close(pidfd)

    def of(self, pids: Iterable[int]) -> Processes:
        return self  # there is only one command

    def close(self) -> None:
        for pid in list(self._pidfds):
            self.forget(pid)

    def _is_running(self, pid: int) -> bool:
        if pid not in self._pidfds:
            return False
        pidfd = self._pidfds[pid]
        if pidfd is None:
            return self._signal(pid, 0)
        ended = select.poll()
        ended.register(pidfd, select.POLLIN)
        return not ended.poll(0)

    def _signal(self, pid: int, number: int) -> bool:
        """Send a signal; return False if the process has exited, or belongs to another user."""
        try:
            pidfd = self._pidfds[pid]
            if pidfd is None:
                os.kill(pid, number)
            else:
                signal_pidfd(pidfd, number)
        except OSError, KeyError:
            return False
        return True


def children(pid: int) -> list[int]:
    import psutil  # slow to import, and most commands exit without a search for their children

    try:
        return [child.pid for child in psutil.Process(pid).children()]
    except psutil.Error, OSError:  # the process has exited, or is invisible
        return []


class Sessions(Processes):
    """Commands that each lead their own session and process group.

    On Linux, the session's other process groups count too, such as the one that ``timeout``
    creates in a script.  Only ``setsid`` escapes.
    """

    def __init__(self) -> None:
        self._leaders: set[int] = set()
        self._survivor = 0
        """A process that was running at the last check.  While it is, no search is needed."""

    def add(self, pid: int) -> None:
        self._leaders.add(pid)
        self._survivor = pid

    def forget(self, pid: int) -> None:
        self._leaders.discard(pid)

    def of(self, pids: Iterable[int]) -> Processes:
        sessions = Sessions()
        for pid in pids:
            sessions.add(pid)
        return sessions

    def add_holders(self, descriptor: int, inode: int, other_than: int) -> None:
        """Add each session that has the pipe ``inode`` open, except the session ``other_than``."""
        for session, pids in PROCESS_TABLE.by_session().items():
            for pid in pids if session != other_than else ():
                with suppress(OSError):
                    if os.readlink(f"/proc/{pid}/fd/{descriptor}") == f"pipe:[{inode}]":
                        self.add(session)

    def is_running(self) -> bool:
        if not PROCESS_TABLE.is_readable:
            return any(_signal_group(each, 0) for each in self._leaders)
        if not self._is_member(self._survivor):
            self._survivor = next(iter(self._members()), 0)
        return bool(self._survivor)

    def send(self, number: int) -> None:
        # These groups come first, because the search for others takes time.
        for leader in self._leaders:
            _signal_group(leader, number)
        groups = set(self._leaders)
        for pid in self._members():
            with suppress(ProcessLookupError):
                if (group := os.getpgid(pid)) not in groups:
                    groups.add(group)
                    _signal_group(group, number)
        for group in groups:
            _signal_group(group, signal.SIGCONT)  # a stopped process would not handle SIGTERM

    def _members(self) -> list[int]:
        found = PROCESS_TABLE.by_session()
        listed = (pid for each in self._leaders for pid in found.get(each, ()))
        return list(filter(self._is_member, listed))

    def _is_member(self, pid: int) -> bool:
        """A zombie does not count, because a container may have no process that reaps it."""
        try:
            with open(f"/proc/{pid}/stat", "rb", buffering=0) as file:
                fields = file.read(1024).rpartition(b") ")[2].split()
        except FileNotFoundError, ProcessLookupError, PermissionError:
            return False
        state, session, threads = fields[0], int(fields[3]), int(fields[17])
        return session in self._leaders and (state not in b"ZX" or threads > 1)


def _signal_group(group: int, number: int) -> bool:
    try:
        os.killpg(group, number)
    except ProcessLookupError, PermissionError:
        return False
    return True


class _ProcessTable:
    """Lists the processes in /proc.  Threads that ask at the same time share one listing."""

    def __init__(self) -> None:
        self.is_readable = False
        with suppress(OSError):  # /proc may also have been mounted for another PID namespace
            self.is_readable = os.readlink("/proc/self") == str(os.getpid())
        self._lock = Lock()
        self._listed_at = -inf
        self._sessions: dict[int, list[int]] = {}

    def by_session(self) -> dict[int, list[int]]:
        asked_at = seconds()
        with self._lock:
            if self.is_readable and self._listed_at <= asked_at:
                began = seconds()
                self._sessions = self._list()
                self._listed_at = began
            return self._sessions

    def _list(self) -> dict[int, list[int]]:
        sessions = defaultdict(list)
        for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
            try:
                sessions[os.getsid(pid)].append(pid)
            except ProcessLookupError, PermissionError:
                continue
        return sessions


PROCESS_TABLE = _ProcessTable()
