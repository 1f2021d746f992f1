"""Adds entries to a Compose file that users may have edited, without changing its other lines."""

import re
from collections.abc import Mapping
from textwrap import indent
from typing import Any

import yaml

from uring.utils.inputs.files import InputError


def load(text: str, name: str) -> dict[str, Any]:
    """Parse a Compose file, leaving scalars as strings and merge keys unresolved.

    Raises InputError if ``text`` is not a valid YAML mapping.
    """
    try:
        # BaseLoader is the only loader that accepts Compose's custom tags, such as !override.
        document = yaml.load(text, yaml.BaseLoader)
    except yaml.MarkedYAMLError as error:
        line = error.problem_mark.line + 1 if error.problem_mark else 0
        raise InputError(name, f"invalid YAML: {error.problem}", line) from None
    except (yaml.YAMLError, RecursionError) as error:
        raise InputError(name, f"invalid YAML: {str(error).splitlines()[0]}") from None
    if not isinstance(document, dict):
        raise InputError(name, "this is not a Compose file")
    return document


def add_entries(text: str, name: str, additions: Mapping[str, str]) -> str:
    """Return the Compose file ``text`` with entries appended to its top-level sections.

    ``additions`` maps each section's name to the YAML to append.  Raises InputError if an entry
    already exists, or if it cannot be added without changing the rest of the file.
    """
    for section, entries in additions.items():
        before = load(text, name)
        existing = before.get(section) or {}
        changed = _append(text, section, entries)
        if taken := [key for key in _keys(entries) if key in existing]:
            raise InputError(name, f"{section} already has {taken[0]}; choose another name or --id")
        if not _only_adds(before, changed, section, _keys(entries)):
            raise InputError(
                name,
                f"cannot add a node to {section}; write it with one key on each line, without "
                "braces, and keep the anchor &node of x-uring-node above it",
            )
        text = changed
    return text


def _keys(entries: str) -> list[str]:
    return re.findall(r'(?m)^"?([^\s":]+)"?:', entries)


def _append(text: str, section: str, entries: str) -> str:
    text = text if text.endswith("\n") else text + "\n"
    root = yaml.compose(text, yaml.BaseLoader)
    assert root is not None
    # Each section ends at the start of the line where the next section begins.
    marks = [key.start_mark for key, _ in root.value[1:]] + [root.end_mark]
    for (key, value), end in zip(root.value, marks, strict=True):
        if key.value == section:
            has_entries = isinstance(value, yaml.MappingNode) and value.value
            column = (value.value[0][0] if has_entries else key).start_mark.column
            lines = text[: end.index - end.column].splitlines(keepends=True)
            # Insert before trailing blank lines and comments, which belong to the next section.
            while not lines[-1].strip() or lines[-1].startswith("#"):
                lines.pop()
            head = "".join(lines)
            return head + indent(entries, " " * (column if has_entries else 2)) + text[len(head) :]
    return f"{text}\n{section}:\n{indent(entries, '  ')}"


def _only_adds(before: Mapping[str, Any], text: str, section: str, keys: list[str]) -> bool:
    """Return whether ``text`` differs from ``before`` only by ``keys`` added to ``section``."""
    try:
        after = load(text, "")
        for key in keys:
            del after[section][key]
    except InputError, KeyError, TypeError:
        return False
    return after == {**before, section: before.get(section) or {}}
