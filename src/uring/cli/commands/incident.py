import math
import sys
from pathlib import Path

import click

from uring.cli import exit_codes
from uring.cli.commands.doctor import examine
from uring.cli.exit_codes import Stop
from uring.cli.incident.formats import page, text
from uring.cli.incident.report import make_report
from uring.cli.output import show_json, show_text
from uring.cli.parameter_types import Duration, UserPath
from uring.cli.settings import Settings
from uring.cli.with_client import with_settings

DAY_SECONDS = 86_400
"""The longest period that a report can cover, because nodes keep events for one day."""


@click.command()
@click.option(
    "--last",
    type=Duration(1, DAY_SECONDS),
    default="1h",
    show_default=True,
    help="The period to cover, such as 30m or 1d.",
)
@click.option(
    "--html",
    type=UserPath(dir_okay=False, writable=True, path_type=Path),
    metavar="FILE",
    help="Write a self-contained HTML file.",
)
@with_settings
def incident(settings: Settings, last: float, html: Path | None) -> None:
    """Report recent cluster events, for a postmortem.

    The report merges all members' events, faults and warnings chronologically.  The output is text
    on a terminal, and HTML when redirected, as in "uring incident > incident.html".

    The order is correct even if the members' clocks differ.  The report also shows each clock's
    offset, and the members that did not respond.
    """
    view, findings = examine(settings, list(settings.nodes))
    if not view.clusters:
        problems = "; ".join(f"{each.address}: {each.detail}" for each in view.results)
        raise Stop(exit_codes.UNAVAILABLE, f"no member of a cluster answered ({problems})")
    report = make_report(settings, view, findings, math.ceil(last))
    if html is not None:
        html.write_text(page(report), "utf-8")
        click.echo(f"wrote {html}")
    elif settings.output == "json":
        show_json(report.json())
    else:
        is_text = settings.output == "text" or sys.stdout.isatty()
        show_text(text(report) if is_text else page(report))
