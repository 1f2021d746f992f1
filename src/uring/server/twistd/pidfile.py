"""Chooses a pidfile that no live process uses, if the command line names none."""

from __future__ import annotations

import atexit
import getopt
import os
import sys
from contextlib import suppress
from pathlib import Path
from typing import IO

from twisted.logger import Logger
from twisted.python.usage import Options

from uring.core.diagnosis.procfs import Machine
from uring.server.twistd.names import DEFAULT, claim, stems

_log = Logger(namespace="uring")


def has_default_pidfile(config: Options | None) -> bool:
    """Return whether ``config`` is twistd's, and has no ``--pidfile``."""
    if config is None or config.get("pidfile") != f"{DEFAULT}.pid":
        return False
    with suppress(getopt.GetoptError):  # another program has called twistd's code
        given, _ = getopt.getopt(sys.argv[1:], config.shortOpt, config.longOpt)
        return "--pidfile" not in dict(given)
    return True


def choose_pidfile(node_id: int) -> Path:
    """Write the first free pidfile, and claim it for the life of the process.  Raises OSError."""
    paths = (Path(f"{stem}.pid").absolute() for stem in stems(node_id))
    path, file = next((path, file) for path in paths if (file := _take(path)))
    atexit.register(_release, path, file)
    if path.stem != DEFAULT:
        text = "another process has {default}.pid, so this node's pidfile is {path}"
        _log.info(text, default=DEFAULT, path=str(path))
    elif (earlier := next(paths)).exists() and (file := _take(earlier)):
        _release(earlier, file)  # this node was killed while it had that name
    return path


def _take(path: Path) -> IO[bytes] | None:
    """Return None if the name is in use."""
    while True:
        try:
            file = path.open("a+b", buffering=0)
        except OSError:
            if os.path.lexists(path):  # another user's
                return None
            raise
        file.seek(0)
        if not (claim(file) and _is_stale(file.read(), path.name)):
            file.close()
            return None
        if _is_at(path, file):
            file.truncate(0)
            file.write(b"%d" % os.getpid())
            return file
        file.close()  # its previous owner has just deleted it


def _is_stale(content: bytes, name: str) -> bool:
    """Other plugins and earlier releases do not claim their pidfiles."""
    if not content.strip().isdigit():
        return not content.strip()
    pid = int(content)
    try:
        os.kill(pid, 0)
    except (ProcessLookupError, OverflowError):
        return True
    except PermissionError:
        return False
    # A restarted container repeats its process IDs.
    return pid == os.getpid() or _is_zombie(pid) or _has_claimed_another(pid, name)


def _is_zombie(pid: int) -> bool:
    """In a container without an init process, a killed daemon remains one."""
    process = Machine().process(pid)
    return process is not None and process.state == "Z"


def _has_claimed_another(pid: int, name: str) -> bool:
    """A pidfile in a copied directory names the original's node, which holds the original open."""
    with suppress(OSError):
        links = Path(f"/proc/{pid}/fd").iterdir()
        return any(os.path.basename(os.path.realpath(each)) == name for each in links)
    return False


def _is_at(path: Path, file: IO[bytes]) -> bool:
    with suppress(OSError):
        return os.path.samestat(path.stat(), os.fstat(file.fileno()))
    return False


def _release(path: Path, file: IO[bytes]) -> None:
    """twistd deletes its pidfile too, but not if it gives up before it has started the node."""
    with file, suppress(OSError):
        if _is_at(path, file):
            path.unlink()
