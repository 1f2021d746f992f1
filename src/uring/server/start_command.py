"""The shell commands that start a node, for messages to operators."""

from __future__ import annotations

import os
import shlex
import shutil
import sys
import sysconfig
from collections.abc import Sequence
from pathlib import Path

TEXT_BYTES_MAX = 1024
"""Nodes send these texts to each other once a second."""


def start_command(words: Sequence[str]) -> str:
    """Return the command, or an empty text if it is not known.

    ``words`` are all options of the node.  They contain no secrets, only names of files with them.
    """
    if os.environ.get("SYSTEMD_EXEC_PID") == str(os.getpid()):
        group = Path("/proc/self/cgroup").read_text("utf-8").strip()
        manager = "systemctl --user" if "/user@" in group else "systemctl"
        return f"{manager} start {shlex.quote(group.rpartition('/')[2])}"
    try:
        program = sys.orig_argv[: sys.orig_argv.index("uring") + 1]
        return shown(f"cd {shlex.quote(str(Path.cwd()))} && {shlex.join([*program, *words])}")
    except (ValueError, OSError):  # another program, or a directory that was removed
        return ""


def twist_uring() -> str:
    """Return ``twist uring`` in a form that works in this shell.

    ``uv tool`` and ``pipx`` put only the command ``uring`` on the PATH, and the ``twist`` of
    another environment does not find the plugin.
    """
    own = Path(sysconfig.get_path("scripts"), "twist")
    found = shutil.which("twist")
    if not own.exists():
        return f"{shlex.quote(sys.executable)} -m twisted uring"
    return "twist uring" if found and own.samefile(found) else f"{shlex.quote(str(own))} uring"


def shown(text: str) -> str:
    """Return ``text`` as valid Unicode, or an empty text if it is too long."""
    data = text.encode("utf-8", "replace")
    return data.decode() if len(data) <= TEXT_BYTES_MAX else ""
