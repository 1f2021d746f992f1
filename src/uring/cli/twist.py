"""The commands that start a node, for messages."""

from __future__ import annotations

import shlex
import shutil
import sys
import sysconfig
from pathlib import Path


def twist_uring() -> str:
    """Return ``twist uring`` in a form that works in this shell.

    ``uv tool`` and ``pipx`` put only the command ``uring`` on the PATH, and the ``twist`` of
    another environment does not find the plugin.
    """
    own, found = Path(sysconfig.get_path("scripts"), "twist"), shutil.which("twist")
    if not own.exists():
        return f"{shlex.quote(sys.executable)} -m twisted uring"
    return "twist uring" if found and own.samefile(found) else f"{shlex.quote(str(own))} uring"
