# ruff: noqa: INP001
"""Adds the client's files from the source of the whole project to the wheel and the sdist."""

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

FILES = (
    "uring/__init__.py",
    "uring/py.typed",
    "uring/utils/backoff.py",
    "uring/utils/batching.py",
    "uring/database.py",
    "uring/core/__init__.py",
    "uring/utils/__init__.py",
    "uring/errors.py",
    "uring/utils/inputs",
    "uring/utils/system",
    "uring/core/rate_limits",
    "uring/core/recipes",
    "uring/utils/runtime",
    "uring/client",
    "uring/integrations",
)


class ClientFiles(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":
            raise ValueError("uring-client cannot be editable; install the whole project with -e")
        here = Path(self.root)
        project = here if (here / "PKG-INFO").exists() else here.parent  # an sdist has copies
        for name in FILES:
            place = f"src/{name}" if self.target_name == "sdist" else name
            build_data["force_include"][str(project / "src" / name)] = place
        if self.target_name == "sdist":
            build_data["force_include"][str(project / "LICENSE")] = "LICENSE"
        elif project != here:  # in an sdist, hatchling finds it
            build_data["extra_metadata"][str(project / "LICENSE")] = "LICENSE"
