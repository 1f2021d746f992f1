"""Puts the aliases at their documented paths in the wheel, where type checkers look for them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class Aliases(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":  # it finds them through ``uring.__path__``
            return
        folder = Path(self.root, "src", "uring", "_aliases")
        for path in folder.rglob("*.py"):
            if path != folder / "__init__.py":
                build_data["force_include"][str(path)] = str("uring" / path.relative_to(folder))
