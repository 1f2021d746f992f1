"""Makes processes save their coverage before a signal kills them.

coverage.py saves at exit, but the tests stop most nodes with SIGKILL.  With this hook, ``os.kill``
sends another signal first, whose handler saves the data and then kills its own process.  The
option ``sigterm`` of coverage.py is not used, because the client would call its handler, and exit
before its jobs have finished.

Running this file installs it for every process of the environment, as ``tox -e coverage`` does.

It needs Linux.  It cannot save the coverage of the witness, of paused processes, or of process
groups that are killed as a whole.
"""

import atexit
import os
import signal
import sys
import sysconfig
import time
from contextlib import suppress
from pathlib import Path

import coverage

SAVE_AND_DIE = signal.SIGRTMAX - 1
SAVE_SECONDS = 30
_kill = os.kill


def _save():
    if measurement := coverage.Coverage.current():
        measurement.save()


def _save_and_die(*_):
    try:
        _save()
    finally:
        _kill(os.getpid(), signal.SIGKILL)


def _can_save(pid):
    """Return whether the process has the handler, and is neither stopped nor dead."""
    with suppress(OSError):
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
        status = dict(line.split(":\t", 1) for line in lines if ":\t" in line)
        if status["State"][0] in "RSD" and int(status["SigCgt"], 16) >> (SAVE_AND_DIE - 1) & 1:
            return os.path.samefile(f"/proc/{pid}/exe", sys.executable)  # Go handles all signals
    return False


def kill(pid, number):
    if pid == os.getpid():
        if number == signal.SIGKILL or (number and signal.getsignal(number) == signal.SIG_DFL):
            _save()
    elif number == signal.SIGKILL and _can_save(pid):
        _kill(pid, SAVE_AND_DIE)
        for _ in range(SAVE_SECONDS * 100):
            if not _can_save(pid):
                break
            time.sleep(0.01)
        with suppress(ProcessLookupError):  # another process or thread may have reaped it
            _kill(pid, number)
        return
    _kill(pid, number)


def activate():
    signal.signal(SAVE_AND_DIE, _save_and_die)
    # An exiting process saves by itself, and must not be interrupted in that.
    atexit.register(signal.signal, SAVE_AND_DIE, lambda *_: None)
    os.kill = kill


def install():
    packages = Path(sysconfig.get_path("purelib"))
    (packages / "coverage_hook.py").write_text(Path(__file__).read_text())
    (packages / "coverage_hook.pth").write_text("import coverage_hook; coverage_hook.activate()\n")


if __name__ == "__main__":
    install()
