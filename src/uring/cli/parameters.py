"""The types of options and arguments that take durations, sizes and paths."""

from __future__ import annotations

import math
import os
import sys
from collections.abc import Callable
from typing import IO, Any

import click

from uring.cli.progress import warn
from uring.inputs.files import expand
from uring.inputs.names import quoted
from uring.inputs.units import format_duration, format_size, parse_duration, parse_size


class Duration(click.ParamType):  # type: ignore[type-arg]
    """Seconds from ``least`` to ``most``, written as a number or with units."""

    name = "duration"

    def __init__(self, least: float = 0.0, most: float = math.inf) -> None:
        self._least, self._most = least, most

    def convert(
        self, value: Any, param: click.Parameter | None, context: click.Context | None
    ) -> float:
        """See click.ParamType."""
        try:
            seconds = parse_duration(value)
        except ValueError as problem:
            self.fail(str(problem), param, context)
        if seconds < self._least:
            self.fail(f"{value} is less than {format_duration(self._least)}", param, context)
        if seconds > self._most:
            self.fail(f"{value} is more than {format_duration(self._most)}", param, context)
        return seconds


class Size(click.ParamType):  # type: ignore[type-arg]
    """Up to ``most`` bytes, written as a number or with a unit."""

    name = "size"

    def __init__(self, most: int) -> None:
        self._most = most

    def convert(
        self, value: Any, param: click.Parameter | None, context: click.Context | None
    ) -> int:
        """See click.ParamType."""
        try:
            size = parse_size(value)
        except ValueError as problem:
            self.fail(str(problem), param, context)
        if size > self._most:
            self.fail(f"{value} is more than {format_size(self._most)}", param, context)
        return size


def literal_prefix(prefix: str) -> str:
    """Return ``prefix``, with a warning if it looks like a list or a pattern."""
    if "*" in prefix:
        advice = f"; did you mean {quoted(start)}?" if (start := prefix.partition("*")[0]) else ""
        warn(f"the * in the prefix {quoted(prefix)} is not a wildcard{advice}")
    elif "," in prefix:
        warn(f"{quoted(prefix)} is one prefix with a comma in it, not a list of prefixes")
    return prefix


class UserPath(click.Path):
    """A click.Path that expands ``~``, which shells leave alone in ``--option=~/file``."""

    def convert(
        self,
        value: str | os.PathLike[str],
        param: click.Parameter | None,
        context: click.Context | None,
    ) -> Any:
        """See click.ParamType."""
        return super().convert(expand(value), param, context)


class UserFile(click.File):
    """A click.File that expands ``~``."""

    def convert(
        self, value: Any, param: click.Parameter | None, context: click.Context | None
    ) -> IO[Any]:
        """See click.ParamType."""
        if value == "-" and "r" in self.mode and sys.stdin is None:
            self.fail("the standard input is closed", param, context)
        return super().convert(expand(value) if isinstance(value, str) else value, param, context)


def name_of(file: IO[Any]) -> str:
    """Return what messages call a file that a :class:`UserFile` has opened."""
    name = getattr(file, "name", None)
    return name if isinstance(name, str) and name != "<stdin>" else "standard input"


class Parsed(click.ParamType):  # type: ignore[type-arg]
    """The type of options that ``parse`` converts.  It raises ValueError for wrong values."""

    def __init__(self, name: str, parse: Callable[[str], Any]) -> None:
        self.name = name
        self._parse = parse

    def convert(
        self, value: Any, param: click.Parameter | None, context: click.Context | None
    ) -> Any:
        """See click.ParamType."""
        try:
            return self._parse(value) if isinstance(value, str) else value
        except ValueError as problem:
            self.fail(str(problem), param, context)


KEY_PREFIX = Parsed("text", literal_prefix)
