"""Runs a node that exits with the process that started it.

Start it as a module or by its path, with the arguments of ``twistd``.
"""

from __future__ import annotations

import os
import signal
import threading


def _end_with_parent() -> None:
    """Stop this process when the pipe from its parent is closed, however the parent ended."""
    while os.read(0, 1024):
        pass
    os.kill(os.getpid(), signal.SIGTERM)


def main() -> None:
    os.setpgrp()  # Ctrl-C in the terminal is for the parent, which then stops all nodes
    threading.Thread(target=_end_with_parent, daemon=True).start()
    from twisted.scripts.twistd import run

    run()


if __name__ == "__main__":
    main()
