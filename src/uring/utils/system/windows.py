"""Detects and refuses what cannot run on Windows."""

import os
import sys
from collections.abc import Callable


def has_posix() -> bool:
    return hasattr(os, "fork")


def refuse_windows(subject: str, error: Callable[[str], BaseException] = RuntimeError) -> None:
    if sys.platform == "win32":
        raise error(f"{subject} cannot run on Windows; use WSL (Windows Subsystem for Linux)")
