"""click parameter types for durations, sizes, paths, key prefixes and JSON."""

import math
import os
import sys
from collections.abc import Callable
from datetime import datetime
from functools import partial
from typing import IO, Any

import click

from uring.cli.progress import warn
from uring.utils.inputs.files import expand
from uring.utils.inputs.misspellings import quoted
from uring.utils.inputs.units import format_duration, format_size, parse_duration, parse_size


class Parsed(click.ParamType):  # type: ignore[type-arg]
    """A parameter type that converts with ``parse``, which raises ValueError for invalid input."""

    def __init__(self, name: str, parse: Callable[[str], Any]) -> None:
        self.name = name
        self._parse = parse

    def convert(
        self, value: Any, param: click.Parameter | None, context: click.Context | None
    ) -> Any:
        try:
            return self._parse(value) if isinstance(value, str) else value
        except ValueError as problem:
            self.fail(str(problem), param, context)


class Duration(Parsed):
    """A duration between ``least`` and ``most`` seconds, given as a number or with units."""

    def __init__(self, least: float = 0.0, most: float = math.inf) -> None:
        super().__init__("duration", partial(_within, parse_duration, format_duration, least, most))


class Size(Parsed):
    """A size of at most ``most`` bytes, given as a number or with a unit."""

    def __init__(self, most: int) -> None:
        super().__init__("size", partial(_within, parse_size, format_size, 0, most))


def _within[T: (int, float)](
    parse: Callable[[str], T], show: Callable[[T], str], least: T, most: T, text: str
) -> T:
    value = parse(text)
    if value < least:
        raise ValueError(f"{text} is less than {show(least)}")
    if value > most:
        raise ValueError(f"{text} is more than {show(most)}")
    return value


def parse_time(text: str) -> datetime:
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        raise ValueError(f"{text!r} is not a time such as 2030-01-31T08:00+01:00") from None


def literal_prefix(prefix: str) -> str:
    """Return ``prefix`` unchanged, but warn if it looks like a wildcard pattern or a list."""
    if "*" in prefix:
        advice = f"; did you mean {quoted(start)}?" if (start := prefix.partition("*")[0]) else ""
        warn(f"the * in the prefix {quoted(prefix)} is not a wildcard{advice}")
    elif "," in prefix:
        warn(f"{quoted(prefix)} is one prefix with a comma in it, not a list of prefixes")
    return prefix


def _parse_data(text: str) -> Any:
    import msgspec  # Imported lazily, so that --version and tab completion start quickly.

    try:
        return msgspec.json.decode(text)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(f"this is not JSON ({error}); a string needs quotes: '\"text\"'") from None


class UserPath(click.Path):
    """A click.Path that expands ``~``, which shells do not expand in ``--option=~/file``."""

    def convert(
        self,
        value: str | os.PathLike[str],
        param: click.Parameter | None,
        context: click.Context | None,
    ) -> Any:
        path = expand(value)
        if self._is_denied(path):  # click would say that it is missing, or not say what to do
            advice = "Permission denied; run this command as a user who may read it"
            self.fail(f"{click.format_filename(path)}: {advice}", param, context)
        return super().convert(path, param, context)

    def _is_denied(self, path: str) -> bool:
        try:
            os.stat(path)
        except OSError as error:
            return self.exists and isinstance(error, PermissionError)
        return self.readable and not os.access(path, os.R_OK)


class UserFile(click.File):
    """A click.File that expands ``~``."""

    def convert(
        self, value: Any, param: click.Parameter | None, context: click.Context | None
    ) -> IO[Any]:
        if value == "-" and "r" in self.mode and sys.stdin is None:
            self.fail("the standard input is closed", param, context)
        return super().convert(expand(value) if isinstance(value, str) else value, param, context)


def name_of(file: IO[Any]) -> str:
    """Return the name to use in messages for a file that :class:`UserFile` opened."""
    name = getattr(file, "name", None)
    return name if isinstance(name, str) and name != "<stdin>" else "standard input"


JSON_DATA = Parsed("json", _parse_data)
KEY_PREFIX = Parsed("text", literal_prefix)
