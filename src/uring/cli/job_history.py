"""Prints the history of a schedule or a timer."""

from collections.abc import Sequence
from textwrap import indent

import click
from attrs import asdict

from uring.cli.output import show_list, show_text
from uring.cli.settings import Settings
from uring.client import PastRun
from uring.utils.inputs.escaping import printable
from uring.utils.inputs.local_time import local_time

ALL_TRACEBACKS = click.option(
    "--all-tracebacks", is_flag=True, help="Show all stored tracebacks, not only the newest."
)


def show_history(settings: Settings, runs: Sequence[PastRun], all_tracebacks: bool) -> None:
    rows = (
        (
            local_time(each.due.timestamp()),
            each.attempt or None,
            local_time(each.started.timestamp()),
            each.duration,
            each.process,
            each.outcome,
            each.error,
        )
        for each in runs
    )
    heads = "due", "attempt", "started", "seconds", "process", "outcome", "error"
    show_list(settings, [asdict(each, recurse=False) for each in runs], rows, *heads)
    failed = [] if settings.json else [each for each in runs if each.traceback]
    for each in failed if all_tracebacks else failed[:1]:
        title = f"attempt {each.attempt}, started {local_time(each.started.timestamp())}"
        show_text(f"\n{title}:\n{traceback_text(each.traceback or '')}")


def traceback_text(traceback: str) -> str:
    """Escape and indent a traceback, so that its text cannot be mistaken for uring's own output.

    Unlike other text, a traceback is escaped even if the output is a pipe.
    """
    return indent(printable(traceback).rstrip(), "  ")
