from typing import Any

import click

from uring.cli.job_history import ALL_TRACEBACKS, show_history
from uring.cli.output import show, show_list, timetable_text
from uring.cli.settings import Settings
from uring.cli.with_client import group_with_default, with_client
from uring.client.sync import Client
from uring.utils.inputs.local_time import local_time

_name = click.argument("name")


@group_with_default("list", accepts_etcd=True)
def schedules() -> None:
    """Show and control the schedules created by `client.schedule()` and "uring cron"."""


@schedules.command("list")
@with_client
def list_(client: Client, settings: Settings) -> None:
    """List all schedules with their last and next run, in local time."""
    found = client.all_schedules()
    rows = (
        (
            each["name"],
            timetable_text(each["cron"], each["every"], each["zone"]),
            each["processes"],
            each["last"] and local_time(each["last"]["due"]),
            None if each["paused"] else local_time(each["next"]),
            _condition(each),
        )
        for each in found
    )
    show_list(settings, found, rows, "name", "when", "processes", "last", "next", "state")


@schedules.command("show")
@_name
@ALL_TRACEBACKS
@with_client
def show_(client: Client, settings: Settings, name: str, all_tracebacks: bool) -> None:
    """Show the recent runs of the schedule NAME, newest first, and its latest traceback."""
    show_history(settings, client.schedule(name).history(), all_tracebacks)


@schedules.command()
@_name
@with_client
def pause(client: Client, settings: Settings, name: str) -> None:
    """Pause the schedule NAME in all processes."""
    client.schedule(name).pause()
    show(settings, {"name": name, "paused": True})


@schedules.command()
@_name
@with_client
def resume(client: Client, settings: Settings, name: str) -> None:
    """Resume the schedule NAME, skipping runs that were due while it was paused."""
    client.schedule(name).resume()
    show(settings, {"name": name, "paused": False})


@schedules.command()
@_name
@with_client
def run(client: Client, settings: Settings, name: str) -> None:
    """Trigger an extra run of the schedule NAME now."""
    client.schedule(name).trigger()
    show(settings, {"name": name})


@schedules.command()
@_name
@with_client
def remove(client: Client, settings: Settings, name: str) -> None:
    """Delete the schedule NAME and its history.

    Any process that still runs the schedule will recreate it.
    """
    client.schedule(name).remove()
    show(settings, {"name": name})


def _condition(found: dict[str, Any]) -> str:
    retry_at = found["retry_at"]
    conditions = {
        "paused": found["paused"],
        "running": found["running"],
        "triggered": found["triggered"],
        f"crashing ({found['crashes']} times in a row)": found["crashing"],
        "hanging": found["hanging"],
        f"overdue by {found['overdue']} s": found["overdue"],
        "failed": found["last"] and found["last"]["error"],
        f"next attempt at {local_time(retry_at)}": retry_at,
    }
    return ", ".join(text for text, holds in conditions.items() if holds) or "ok"
