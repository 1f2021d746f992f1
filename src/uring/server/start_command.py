"""Builds the shell commands that messages show to tell an operator how to start a node."""

import os
import shlex
import shutil
import sys
import sysconfig
from collections.abc import Sequence
from pathlib import Path

TEXT_BYTES_MAX = 1024
"""The maximum size of a start command or a data directory path.  The size is limited because nodes
send both to each other every second."""
_TWISTD_OPTIONS = ("-u", "--uid", "-g", "--gid", "-d", "--rundir", "--prefix")


def start_command(words: Sequence[str]) -> str:
    """Return the shell command that restarts this node, or "" if it can't be determined.

    ``words`` are all of the node's arguments.  They are safe to show, because secrets are only ever
    passed as file names.
    """
    if os.environ.get("SYSTEMD_EXEC_PID") == str(os.getpid()):
        group = Path("/proc/self/cgroup").read_text("utf-8").strip()
        manager = "systemctl --user" if "/user@" in group else "systemctl"
        return f"{manager} start {shlex.quote(group.rpartition('/')[2])}"
    try:
        program = _up_to_plugin(sys.orig_argv)
        return shown(f"cd {shlex.quote(str(Path.cwd()))} && {shlex.join([*program, *words])}")
    # The node runs inside another program, or its working directory was deleted.
    except ValueError, OSError:
        return ""


def _up_to_plugin(words: list[str]) -> list[str]:
    """Raises ValueError.  The plugin's name can also be a value, as in ``twistd --uid uring``."""
    position = words.index("uring")
    while words[position - 1] in _TWISTD_OPTIONS:
        position = words.index("uring", position + 1)
    return words[: position + 1]


def twist_uring() -> str:
    """Return a form of the ``twist uring`` command that works in the user's shell.

    The plain command doesn't always work.  ``uv tool`` and ``pipx`` don't put ``twist`` on the
    PATH, and a ``twist`` from another environment wouldn't find the plugin.
    """
    own = Path(sysconfig.get_path("scripts"), "twist")
    found = shutil.which("twist")
    if not own.exists():
        return f"{shlex.quote(sys.executable)} -m twisted uring"
    return "twist uring" if found and own.samefile(found) else f"{shlex.quote(str(own))} uring"


def shown(text: str) -> str:
    """Return ``text`` as valid Unicode, or "" if it exceeds TEXT_BYTES_MAX."""
    data = text.encode("utf-8", "replace")
    return data.decode() if len(data) <= TEXT_BYTES_MAX else ""
