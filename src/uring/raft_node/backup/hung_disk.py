"""Keeps a backup directory on a hung share from blocking the start or the exit of a process."""

import errno
import subprocess
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future, wait
from contextlib import suppress
from pathlib import Path

BRIEF_SECONDS = 2.0
"""How long to wait for an answer that the start can do without."""
PATIENT_SECONDS = 30.0
"""How much longer to wait for an answer that it needs.  The disk may have to spin up."""
NOT_RESPONDING = "its disk is not responding"

# It exits when the folder has responded, or when its parent has gone.
_PROBE = """
import _thread, os, sys
def touch():
    try:
        os.statvfs(sys.argv[1])
    finally:
        os._exit(0)
_thread.start_new_thread(touch, ())
os.read(0, 1)
os._exit(0)
"""


def responsive(folder: Path) -> Path:
    """Block until ``folder`` responds, even with an error, and return it.

    A child process does the waiting.  On Linux, a thread that queues behind another process's hung
    lookup cannot be killed, so our own process would be unable to exit.
    """
    command = [sys.executable, "-I", "-S", "-c", _PROBE, str(folder)]
    null = subprocess.DEVNULL
    with (
        suppress(OSError),  # Being unable to start a process must not prevent backups.
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=null, stderr=null) as probe,
    ):
        probe.wait()
    return folder


def begin[T](work: Callable[[], T]) -> Future[T]:
    """Start ``work`` in a thread, and wait briefly for it."""
    answer: Future[T] = Future()

    def run() -> None:
        try:
            answer.set_result(work())
        except BaseException as problem:
            answer.set_exception(problem)

    # An executor's thread would keep the process from exiting.
    thread = threading.Thread(target=run, name="uring-backup-dir", daemon=True)
    thread.start()
    thread.join(BRIEF_SECONDS)
    return answer


def briefly[T](work: Callable[[], T]) -> T:
    """Return ``work()``, or raise TimeoutError if it does not finish soon."""
    return _result(begin(work))


def search_patiently[T](folder: Path, search: Callable[[], T], say: Callable[[str], object]) -> T:
    """Return ``search()``, or raise TimeoutError.  If it takes long, ``say`` tells the user why."""
    answer = begin(search)
    if not answer.done():
        say(
            f"waiting up to {PATIENT_SECONDS:.0f} s for {folder} to respond, because a node "
            "without data must first look for backups"
        )
        wait([answer], PATIENT_SECONDS)
    return _result(answer)


def _result[T](answer: Future[T]) -> T:
    if not answer.done():
        raise TimeoutError(errno.ETIMEDOUT, NOT_RESPONDING)
    return answer.result()
