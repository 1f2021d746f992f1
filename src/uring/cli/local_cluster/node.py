"""Runs a node that exits when its parent process does.

Run it as a module or by its path, with the same arguments as ``twistd``.
"""

import os
import signal
import threading


def _end_with_parent() -> None:
    """Stop this process when stdin closes, which signals that the parent exited or was killed."""
    while os.read(0, 1024):
        pass
    os.kill(os.getpid(), signal.SIGTERM)


def main() -> None:
    # Leave the terminal's process group, so that Ctrl-C reaches only the parent process.  The
    # parent then stops the nodes.
    os.setpgrp()
    threading.Thread(target=_end_with_parent, daemon=True).start()
    from twisted.scripts.twistd import run

    run()


if __name__ == "__main__":
    main()
