"""The command ``uring timers``."""

from __future__ import annotations

from datetime import datetime
from itertools import islice
from typing import Any

import click
import msgspec
from attrs import asdict

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.output import local_time, one_line, show, show_json, show_table, timetable_text
from uring.cli.parameters import KEY_PREFIX, Duration, Parsed
from uring.cli.settings import Settings
from uring.cli.with_client import with_blocking_client
from uring.client import Timer
from uring.client.sync import Client
from uring.recipes.timers import Keys
from uring.recipes.timetable import find_zone

_set = click.argument("set_name", metavar="SET")
_name = click.argument("name")


@click.group(invoke_without_command=True)
@click.pass_context
def timers(context: click.Context) -> None:
    """Show, set and cancel the timers of client.timers(SET)."""
    context.obj.accepts_etcd = True
    if context.invoked_subcommand is None:
        context.invoke(list_)


@timers.command("list")
@click.argument("set_name", metavar="[SET]", required=False)
@click.argument("prefix", default="", type=KEY_PREFIX)
@click.option("--failed", is_flag=True, help="Only timers whose last attempt has failed.")
@click.option("--limit", type=click.IntRange(1), metavar="N", help="At most N timers.")
@with_blocking_client
def list_(
    client: Client,
    settings: Settings,
    set_name: str | None,
    prefix: str,
    failed: bool,
    limit: int | None,
) -> None:
    """List the timers of SET whose names begin with PREFIX, or count those of all sets.

    Times are in the time zone of this machine.
    """
    if set_name is None:
        if failed or limit:
            raise click.UsageError("--failed and --limit need a SET")
        _show_sets(settings, client.all_timers())
        return
    of_set = client.timers(set_name)
    if failed:
        index = Keys(set_name).failed
        named = (of_set.get(item.key.removeprefix(index)) for item in client.keys(index + prefix))
        found = list(islice((each for each in named if each and each.error), limit))
    else:
        found = of_set.list(prefix, limit=limit)
    if settings.json:
        for each in found:
            show_json(asdict(each, recurse=False))
        return
    rows = [(it.name, _when(it), local_time(it.due.timestamp()), _condition(it)) for it in found]
    show_table(rows, "name", "when", "due", "state")


@timers.command("show")
@_set
@_name
@with_blocking_client
def show_(client: Client, settings: Settings, set_name: str, name: str) -> None:
    """Show the timer NAME of SET, with its data and its last error."""
    found = client.timers(set_name).get(name)
    if found is None:
        raise _missing(set_name, name)
    lines = {
        "name": found.name,
        "when": _when(found),
        "due": local_time(found.due.timestamp()),
        "state": _condition(found),
        "attempts": found.attempts,
        "data": msgspec.json.encode(found.data).decode(),
    }
    text = "\n".join(f"{label:9} {one_line(value)}" for label, value in lines.items())
    show(settings, asdict(found, recurse=False), text)


def _parse_time(text: str) -> datetime:
    try:
        return datetime.fromisoformat(text)
    except ValueError:
        raise ValueError(f"{text!r} is not a time such as 2030-01-31T08:00+01:00") from None


def _parse_data(text: str) -> Any:
    try:
        return msgspec.json.decode(text)
    except (msgspec.DecodeError, RecursionError) as error:
        raise ValueError(f"this is not JSON ({error}); a text needs quotes: '\"text\"'") from None


@timers.command("set")
@_set
@_name
@click.option("--after", type=Duration(), help="Run once, after this time.")
@click.option(
    "--at",
    type=Parsed("time", _parse_time),
    help="Run once, at this time: ISO 8601, with an offset or --zone.",
)
@click.option("--cron", metavar="EXPRESSION", help="Run at the times of this expression.")
@click.option("--every", type=Duration(), help="Run at the multiples of this interval.")
@click.option("--zone", help="The time zone of --cron and --at.  [default for --cron: UTC]")
@click.option(
    "--missed",
    type=click.Choice(["all", "last"]),
    default="last",
    show_default=True,
    help="Which of the times at which nobody could run are run later.",
)
@click.option("--data", type=Parsed("json", _parse_data), help="The value of run.data.")
@with_blocking_client
def set_(
    client: Client, settings: Settings, set_name: str, name: str, zone: str | None, **options: Any
) -> None:
    """Set the timer NAME of SET, or replace it, and print its due time.

    For example: uring timers set reminders order/17 --after 1h --data '{"order": 17}'
    """
    if sum(options[each] is not None for each in ("after", "at", "cron", "every")) != 1:
        raise click.UsageError("give exactly one of --after, --at, --cron and --every")
    if options["at"] is not None and options["at"].tzinfo is None:
        if zone is None:
            raise click.UsageError("--at needs an offset, such as Z or +01:00, or else --zone")
        options["at"] = options["at"].replace(tzinfo=find_zone(zone))
    timer = client.timers(set_name).set(name, zone="UTC" if zone is None else zone, **options)
    show(settings, asdict(timer, recurse=False), local_time(timer.due.timestamp()))


@timers.command()
@_set
@_name
@with_blocking_client
def cancel(client: Client, settings: Settings, set_name: str, name: str) -> None:
    """Delete the timer NAME of SET.  A run that has begun goes on."""
    if not client.timers(set_name).cancel(name):
        raise _missing(set_name, name)
    show(settings, {"name": name})


def _missing(set_name: str, name: str) -> Stop:
    return Stop(exit_codes.NOT_FOUND, f"the set {set_name!r} has no timer {name!r}")


def _show_sets(settings: Settings, sets: list[dict[str, Any]]) -> None:
    if settings.json:
        show_json(sets)
        return
    counts = ("workers", "waiting", "running", "late", "failed")
    rows = [
        (each["name"], *(each[it] for it in counts), each["next"] and local_time(each["next"]))
        for each in sets
    ]
    show_table(rows, "set", *counts, "next")


def _when(timer: Timer) -> str:
    return timetable_text(timer.cron, timer.every, timer.zone)


def _condition(timer: Timer) -> str:
    if timer.error is None:
        return "ok"
    return f"{'failed' if timer.failed else 'last error'}: {timer.error}"
