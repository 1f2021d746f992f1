"""Finds the threads and processes that a test leaves behind, which would disturb later tests.

Processes are found in /proc, and so only on Linux.  They count if they descend from this process,
or have inherited its :func:`marker`, which orphans keep.
"""

import atexit
import os
import signal
import sys
import threading
from contextlib import ExitStack, suppress
from functools import cache, wraps
from pathlib import Path

from tests.support.waiting import TimedOut, wait_until
from uring.utils.runtime import thread_pool

GRACE_SECONDS = 30
"""How long threads and processes may take to exit after their test."""
SHARED_THREADS = (
    "AnyIO worker thread",  # one pool serves all event loops
    "launcher",  # contrib.blocking_cluster
    "PoolThread-",  # the reactor's pool
    "uring-client",  # the event loop of all blocking clients
    "uring-outbox",  # exits once it has been idle for a while
)
"""The prefixes of the names of threads that belong to no single test."""

_WITNESS = "/witness/program.py\0"
"""Ends a witness's command line.  It outlives its worker by design, for a limited time."""
_MARKER = "TEST_PROCESS"
_shared_pids = set()
process_used = threading.Event()
"""Set when a test starts a process, or uses a shared one."""


class LeftBehind(AssertionError):
    """A test has not stopped all of its threads and processes."""


def marker():
    return {_MARKER: str(os.getpid())}


def share(*pids):
    """Declare that this test uses processes that outlive it, together with their descendants."""
    _shared_pids.update(pids)
    process_used.set()


def shared_marker():
    """Return the variables for a shared program whose helpers detach themselves from it.

    They no longer descend from the program, and this process adopts any that becomes an orphan
    while ``runner/forking.py`` waits for a fork.
    """
    return {_MARKER: "shared"}


def shared_count():
    return len(_shared_pids)


def shared_fixture(create):
    """Decorate a function that starts servers for all tests of a process.

    It is called only once, with an ExitStack that is closed when the process exits.
    """

    @cache
    def start():
        stack = ExitStack()
        atexit.register(stack.close)
        baseline = Baseline()
        return create(stack), baseline.new_processes()

    @wraps(create)
    def get():
        fixture, pids = start()
        share(*pids)
        return fixture

    return get


class Baseline:
    """The threads and processes that exist before a test."""

    def __init__(self):
        self._threads = set(threading.enumerate())
        self._pids = _all_pids()

    def new_threads(self):
        threads = set(threading.enumerate()) - self._threads
        return [each for each in threads if not _is_shared(each)]

    def new_processes(self):
        return [pid for pid in _all_pids() - self._pids if _is_ours(pid)]

    def check(self, seconds=GRACE_SECONDS):
        """Raise LeftBehind unless everything new exits in time.  Kill the remaining processes."""
        with suppress(TimedOut):
            wait_until(lambda: not self.new_threads() and not self.new_processes(), seconds=seconds)
            return
        found = [f"the thread {each.name}" for each in self.new_threads()]
        for pid in self.new_processes():
            with suppress(OSError):
                command = _read(pid, "cmdline").replace("\0", " ")
                found.append(f"the process {pid}: {command[:200]}")
                os.kill(pid, signal.SIGKILL)
        if found:
            raise LeftBehind("\n".join(["the test has not stopped:", *found]))


def _is_shared(thread):
    # The client's pool keeps idle threads for a second, but one that still runs a job counts.
    frame = sys._current_frames().get(thread.ident)
    is_idle = frame is not None and frame.f_globals is vars(thread_pool)
    return is_idle or thread.name.startswith(SHARED_THREADS)


def _all_pids():
    with suppress(FileNotFoundError):
        return {int(name) for name in os.listdir("/proc") if name.isdigit()}
    return set()


def _read(pid, name):
    return Path(f"/proc/{pid}/{name}").read_text(errors="replace")


def _has_variables(pid, variables):
    with suppress(OSError):
        found = _read(pid, "environ").split("\0")
        return all(f"{name}={value}" in found for name, value in variables.items())
    return False


def _is_ours(pid):
    """Return whether the process is alive, comes from this one, and is not shared."""
    with suppress(OSError):
        if _read(pid, "cmdline").endswith(_WITNESS) or _has_variables(pid, shared_marker()):
            return False
        ancestor = pid
        while ancestor not in (0, os.getpid()):
            state, parent, *_ = _read(ancestor, "stat").rpartition(")")[2].split()
            if state == "Z" or ancestor in _shared_pids:
                return False
            ancestor = int(parent)
        return bool(ancestor) or _has_variables(pid, marker())
    return False
