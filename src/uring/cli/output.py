"""Prints the results of commands, as text, tables or JSON."""

import re
import sys
from collections.abc import Iterable, Sequence
from typing import Any

import click
import msgspec

from uring.cli.settings import Settings
from uring.utils.inputs import escaping

_NUMBER = re.compile(r"-?[0-9]*")  # also matches an empty cell
_WIDTH_MAX = 120
"""A longer cell shifts the rest of its own row, so that one value cannot inflate every row."""


def show_json(value: Any) -> None:
    """Print ``value`` as one line of JSON."""
    text = msgspec.json.encode(value).decode()
    click.echo((escaping.printable_json(text) if sys.stdout.isatty() else text).encode())


def show_text(text: str | bytes) -> None:
    """Print user-supplied text: escaped on a terminal, but unchanged in a pipe or file.

    A string is always followed by a newline.  Bytes get a newline only on a terminal.
    """
    if sys.stdout.isatty():
        shown = text if isinstance(text, str) else text.decode("utf-8", "backslashreplace")
        click.echo(escaping.printable(shown).encode(sys.stdout.encoding, "backslashreplace"))
    # Pass bytes to click.echo(), because it would strip ANSI escape sequences from a string.
    elif isinstance(text, str):
        click.echo(text.encode("utf-8", "surrogateescape"))
    else:
        click.echo(text, nl=False)


def fields(source: object, *names: str) -> dict[str, Any]:
    """Return the named attributes of ``source`` as a dictionary."""
    return {name: getattr(source, name) for name in names}


def show(settings: Settings, value: Any, text: object = None) -> None:
    """Print ``value`` in JSON mode.  Otherwise, print ``text`` if it is given."""
    if settings.json:
        show_json(value)
    elif text is not None:
        show_text(str(text))


def show_table(rows: Iterable[Sequence[Any]], *heads: str) -> None:
    """Print rows in aligned columns, with numeric columns right-aligned."""
    lines = [list(heads), *([one_line(value) for value in row] for row in rows)]
    columns = list(zip(*lines, strict=True))
    widths = [max(len(it) for it in column if len(it) <= _WIDTH_MAX) for column in columns]
    numeric = [len(column) > 1 and all(map(_NUMBER.fullmatch, column[1:])) for column in columns]
    for line in lines:
        cells = (
            cell.rjust(width) if right else cell.ljust(width)
            for cell, width, right in zip(line, widths, numeric, strict=True)
        )
        click.echo("  ".join(cells).rstrip())


def show_list(settings: Settings, value: Any, rows: Iterable[Sequence[Any]], *heads: str) -> None:
    """Print ``value`` in JSON mode.  Otherwise, print ``rows`` as a table."""
    if settings.json:
        show_json(value)
    else:
        show_table(rows, *heads)


def timetable_text(cron: str | None, every: float | None, zone: str) -> str:
    """Describe how often a schedule or timer runs."""
    return f"{cron} {zone}" if cron else f"every {every:g} s" if every else "once"


def one_line(value: Any) -> str:
    """Return ``value`` on one line, with control characters escaped."""
    if value is None:
        return "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return escaping.one_line(str(value))


def key_text(key: str | dict[str, str]) -> str:
    """Format a key from a JSON reply, where keys that are not UTF-8 are base64-encoded."""
    return key if isinstance(key, str) else f"base64:{key['base64']}"


def age(held: dict[str, Any]) -> str | None:
    """Format how long a lease or lock has been held, or return None if the node does not know."""
    seconds = held["seconds"]
    is_exact = held["exact"]
    if not (seconds or is_exact):
        return None
    units = ((86_400, "d"), (3600, "h"), (60, "min"))
    length, unit = next((each for each in units if seconds >= 2 * each[0]), (1, "s"))
    return f"{'' if is_exact else '> '}{int(seconds / length)} {unit}"
