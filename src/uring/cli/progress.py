"""A progress indicator for long-running commands, shown only on a terminal."""

import sys
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import click

from uring.utils.inputs.escaping import printable

REDRAW_SECONDS = 0.1
_BAR_WIDTH = 24
_ERASE_LINE = "\r\x1b[K"


class ProgressLine:
    """A status line on stderr with a count, and a bar if the total is known."""

    def __init__(
        self, label: str, length: int | None, unit: str, position: Callable[[], int] | None
    ) -> None:
        self._label = label
        self._length = length
        self._unit = unit
        self._position = position
        self._done = 0
        self._drawn = float("-inf")

    def advance(self, steps: int) -> None:
        self._done += steps
        if time.monotonic() - self._drawn >= REDRAW_SECONDS:
            self.draw()

    def draw(self) -> None:
        self._drawn = time.monotonic()
        parts = [self._label]
        if self._length:
            share = min(1.0, (self._position() if self._position else self._done) / self._length)
            parts += [f"[{'#' * int(share * _BAR_WIDTH):-<{_BAR_WIDTH}}]", f"{share:4.0%}"]
        if self._unit == "bytes":
            parts.append(f"{self._done / 2**20:,.1f} MiB")
        elif self._unit:
            parts.append(f"{self._done:,} {self._unit}")
        click.echo(_ERASE_LINE + "  ".join(parts), nl=False, err=True)


def warn(text: str) -> None:
    """Print a warning to stderr, overwriting the progress line if there is one."""
    start = _ERASE_LINE if sys.stderr.isatty() else ""
    click.echo(f"{start}uring: warning: {printable(text)}", err=True)


def warn_if_counting(sets: Iterable[Mapping[str, Any]]) -> None:
    if names := [each["name"] for each in sets if each.get("counting")]:
        warn(f"the numbers of {', '.join(names)} are too low; run this again to count further")


@contextmanager
def progress_bar(
    label: str,
    length: int | None,
    unit: str = "",
    *,
    position: Callable[[], int] | None = None,
    hidden: bool = False,
) -> Iterator[Callable[[int], None]]:
    """Show a progress bar, and yield a function that advances it by a number of steps.

    ``length`` is the total, or None if it is unknown.  If the total is not measured in steps (say,
    it is a file size, and the steps are keys), also pass ``position``, a function that returns the
    current progress in the total's unit.
    """
    if hidden or not sys.stderr.isatty():
        yield lambda steps: None
        return
    progress = ProgressLine(label, length, unit, position)
    progress.draw()
    try:
        yield progress.advance
    finally:
        progress.draw()
        # End the progress line, so that the result or error starts on a new one.
        click.echo(err=True)
