"""A process that ends the command of ``uring lock`` if ``uring lock`` itself is killed.

The lease then expires, and the command would run beside that of the next holder.  The guard reads
the IDs of the command's processes from a pipe, whose other end the kernel closes with the parent.
Linux's signal at the death of a parent would not do, because it reaches only one process.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

from uring.cli.process_tree import ProcessTree


@contextmanager
def guarded(grace: float) -> Iterator[Callable[[int], None]]:
    """Start a guard, and yield the function that tells it of a process, also after a fork.

    If this process dies within the block, these processes and their descendants get SIGTERM, and
    SIGKILL after ``grace`` seconds.  Raises OSError.
    """
    guard = subprocess.Popen(
        [sys.executable, "-P", "-m", __name__, str(grace)],
        stdin=subprocess.PIPE,
        stdout=subprocess.DEVNULL,
        start_new_session=True,  # signals of the terminal, or for the whole group, must not end it
    )
    assert guard.stdin is not None
    pipe = guard.stdin.fileno()

    def add(pid: int) -> None:
        with suppress(OSError):  # somebody has killed the guard
            os.write(pipe, b"%d\n" % pid)

    with guard:  # after an exception, the guard ends the processes, and is awaited
        yield add
        guard.kill()


def main(grace: float) -> None:
    for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):  # a service manager signals all
        signal.signal(number, signal.SIG_IGN)
    processes = ProcessTree()
    for line in sys.stdin:
        processes.add(int(line))
    processes.send(signal.SIGTERM)
    processes.wait(grace)
    processes.send(signal.SIGKILL)


if __name__ == "__main__":
    main(float(sys.argv[1]))
