"""Adds the manual to the wheel."""

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class ExtraFiles(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version == "editable":  # it finds the manual in the checkout
            return
        for path in Path(self.root, "docs").rglob("*.md"):
            build_data["force_include"][str(path)] = str("uring" / path.relative_to(self.root))
