"""Prints the results of commands, as text, tables or JSON."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any

import click
import msgspec

from uring.cli.settings import Settings
from uring.inputs import escaping

_NUMBER = re.compile(r"-?[0-9]*")  # or an empty cell


def show_json(value: Any) -> None:
    """Print ``value`` as one line of JSON."""
    text = msgspec.json.encode(value).decode()
    click.echo((escaping.printable_json(text) if sys.stdout.isatty() else text).encode())


def show_text(text: str | bytes) -> None:
    """Print users' text: escaped on a terminal, and unchanged in a pipe or a file.

    A text gets a line end.  Bytes get one only on a terminal.
    """
    if sys.stdout.isatty():
        shown = text if isinstance(text, str) else text.decode("utf-8", "backslashreplace")
        click.echo(escaping.printable(shown).encode(sys.stdout.encoding, "backslashreplace"))
    elif isinstance(text, str):  # click would remove escape sequences from a text
        click.echo(text.encode("utf-8", "surrogateescape"))
    else:
        click.echo(text, nl=False)


def fields(source: object, *names: str) -> dict[str, Any]:
    """Return attributes as a JSON object."""
    return {name: getattr(source, name) for name in names}


def show(settings: Settings, value: Any, text: object = None) -> None:
    """Print ``value`` as JSON, or else ``text`` if there is one."""
    if settings.json:
        show_json(value)
    elif text is not None:
        show_text(str(text))


def show_table(rows: Iterable[Sequence[Any]], *heads: str) -> None:
    """Print rows in aligned columns; numbers to the right."""
    lines = [list(heads), *([one_line(value) for value in row] for row in rows)]
    columns = list(zip(*lines, strict=True))
    widths = [max(map(len, column)) for column in columns]
    numeric = [len(column) > 1 and all(map(_NUMBER.fullmatch, column[1:])) for column in columns]
    for line in lines:
        cells = (
            cell.rjust(width) if right else cell.ljust(width)
            for cell, width, right in zip(line, widths, numeric, strict=True)
        )
        click.echo("  ".join(cells).rstrip())


def local_time(seconds: float) -> str:
    """Return a time since 1970 in the time zone of this machine."""
    return datetime.fromtimestamp(seconds).astimezone().isoformat(timespec="seconds")


def timetable_text(cron: str | None, every: float | None, zone: str) -> str:
    """Return when a schedule or a timer is due."""
    return f"{cron} {zone}" if cron else f"every {every:g} s" if every else "once"


def one_line(value: Any) -> str:
    """Return ``value`` on one line, with control characters escaped."""
    if value is None:
        return "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return escaping.one_line(str(value))
