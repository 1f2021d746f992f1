"""Adds the manual to the wheel, and puts the aliases where type checkers look for them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class ExtraFiles(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":  # it finds both in the checkout
            return
        folder = Path(self.root, "src", "uring", "_aliases")
        for path in folder.rglob("*.py"):
            if path != folder / "__init__.py":
                build_data["force_include"][str(path)] = str("uring" / path.relative_to(folder))
        for path in Path(self.root, "docs").rglob("*.md"):
            build_data["force_include"][str(path)] = str("uring" / path.relative_to(self.root))
