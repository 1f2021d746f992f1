"""The command ``uring routers``."""

from __future__ import annotations

from typing import Any

import click

from uring.cli.output import one_line, show, show_json, show_list, show_table, show_text
from uring.cli.progress import warn
from uring.cli.settings import Settings
from uring.cli.with_client import group_with_default, with_client
from uring.client.internal import context_of
from uring.client.routers.calls import RouterCalls, list_routers
from uring.client.sync import Client
from uring.core.recipes.routers import GUIDE, key_problem, name_problem
from uring.utils.runtime import threaded


@group_with_default("list", accepts_etcd=True)
def routers() -> None:
    """Show the workers of each ASGI `Router`, and find the process that owns a key."""


@routers.command("list")
@with_client
def list_(client: Client, settings: Settings) -> None:
    """List the routers that have running workers."""
    found = threaded.run(list_routers(context_of(client)))
    listed = found["routers"]
    show_list(settings, listed, map(_router_row, listed), "router", "workers", "keys", "problems")
    if not found["complete"]:
        warn('there are too many routers or workers to list; use "uring routers show NAME"')
    _warn_if_unchecked(listed)


@routers.command("show")
@click.argument("name")
@with_client
def show_(client: Client, settings: Settings, name: str) -> None:
    """Show the workers of the router NAME, with their key counts and problems."""
    router = threaded.run(_calls(client, name).summary())
    if settings.json:
        show_json(router)
    else:
        rows = map(_worker_row, router["workers"])
        show_table(rows, "process", "address", "state", "keys", "max_keys")
        for each in router["problems"]:
            show_text(one_line(f"the worker {each['process']} {each['text']}"))
        if router["problems"]:
            show_text(f"see {GUIDE}")
    if not router["complete"]:
        warn("the router has more workers than can be listed")
    _warn_if_unchecked([router])


@routers.command()
@click.argument("name")
@click.argument("key")
@with_client
def owner(client: Client, settings: Settings, name: str, key: str) -> None:
    """Show which process owns KEY in the router NAME.  Exit with 1 if none does.

    Write KEY as the application sees it in `owned.key`, without percent-encoding.
    """
    if problem := key_problem(key):
        raise click.BadParameter(problem, param_hint="KEY")
    found = threaded.run(_calls(client, name).owner(key))
    if worker := found["worker"]:
        text = f"{worker['process']} at {worker['address']}, token {found['token']}"
    else:
        text = f"reserved for {found['process']}, which is not a running worker"
    show(settings, found, one_line(text))


def _calls(client: Client, name: str) -> RouterCalls:
    if problem := name_problem(name):
        raise click.BadParameter(problem, param_hint="NAME")
    return RouterCalls(context_of(client), name)


def _router_row(router: dict[str, Any]) -> tuple[Any, ...]:
    counts = [each["keys"] for each in router["workers"]]
    problems = len(router["problems"]) or (None if router["unchecked"] else 0)
    return router["name"], len(counts), None if None in counts else sum(counts), problems


def _worker_row(worker: dict[str, Any]) -> tuple[Any, ...]:
    is_full = (worker["keys"] or 0) >= worker["max_keys"]
    state = "stopping" if worker["stopping"] else "full" if is_full else "running"
    return worker["process"], worker["address"], state, worker["keys"], worker["max_keys"]


def _warn_if_unchecked(listed: list[dict[str, Any]]) -> None:
    for reason in dict.fromkeys(each["unchecked"] for each in listed if each["unchecked"]):
        warn(f"the workers may have problems that are not shown: {reason}")
