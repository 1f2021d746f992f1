"""Describes the process of a worker, so that operators can find it."""

from __future__ import annotations

import hashlib
import os
import socket
import sys
import time
from functools import cache
from pathlib import Path
from typing import Any

from uring.runtime.base import monotonic


def describe_process() -> dict[str, Any]:
    """Return the fields of a worker's key that are about its process.

    The keeper recognises a restarted worker by its host and its command.  The command is stored
    only as a hash, because its arguments may be secrets.
    """
    command = hashlib.sha256(repr(sys.orig_argv).encode()).hexdigest()[:8]
    pid = os.getpid()
    host = socket.gethostname().encode(errors="replace").decode()
    return {"host": host, "pid": pid, "started_at": _started_at(pid), "command": command}


@cache
def _started_at(pid: int) -> int:
    """Return the wall-clock time when this process started, or else when it first asked."""
    try:
        fields = Path("/proc/self/stat").read_bytes().rpartition(b") ")[2].split()
        age = monotonic() - int(fields[19]) / os.sysconf("SC_CLK_TCK")
    except (OSError, ValueError, IndexError):  # this is not Linux
        age = 0.0
    return round(time.time() - max(0.0, age))
