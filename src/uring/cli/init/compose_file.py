"""Reads a Compose file that users have edited, and adds entries without changing other lines."""

from __future__ import annotations

import re
from collections.abc import Mapping
from textwrap import indent
from typing import Any

import yaml

from uring.utils.inputs.files import InputError


def load(text: str, name: str) -> dict[str, Any]:
    """Return the document with strings for all scalars, and without merges.  Raises InputError."""
    try:
        # Unlike the other loaders, this one accepts the tags of Compose, such as !override.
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
    """Append the YAML in ``additions`` to the sections that its keys name.  Raises InputError."""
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
    # Each section ends where the line of the next one begins.
    marks = [key.start_mark for key, _ in root.value[1:]] + [root.end_mark]
    for (key, value), end in zip(root.value, marks, strict=True):
        if key.value == section:
            has_entries = isinstance(value, yaml.MappingNode) and value.value
            column = (value.value[0][0] if has_entries else key).start_mark.column
            lines = text[: end.index - end.column].splitlines(keepends=True)
            while not lines[-1].strip() or lines[-1].startswith("#"):  # these introduce the next
                lines.pop()
            head = "".join(lines)
            return head + indent(entries, " " * (column if has_entries else 2)) + text[len(head) :]
    return f"{text}\n{section}:\n{indent(entries, '  ')}"


def _only_adds(before: Mapping[str, Any], text: str, section: str, keys: list[str]) -> bool:
    """Return whether ``text`` is the document ``before``, with these keys added to ``section``."""
    try:
        after = load(text, "")
        for key in keys:
            del after[section][key]
    except (InputError, KeyError, TypeError):
        return False
    return after == {**before, section: before.get(section) or {}}
