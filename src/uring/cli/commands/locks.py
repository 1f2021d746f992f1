from collections.abc import Iterator
from typing import Any

import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.output import age, key_text, one_line, show_json, show_list
from uring.cli.parameter_types import KEY_PREFIX
from uring.cli.settings import Settings
from uring.cli.with_client import group_with_default, with_client
from uring.client.sync import Client
from uring.core.recipes.locks import is_lock_key
from uring.core.recipes.values import key_bytes, key_from_json

_HEADS = ("state", "process", "for", "token", "limit")


@group_with_default("list")
def locks() -> None:
    """Show the holders and waiters of locks and elections, or break a lock."""


@locks.command("list")
@click.argument("prefix", default="", type=KEY_PREFIX)
@with_client
def list_(client: Client, settings: Settings, prefix: str) -> None:
    """List the holders and waiters of locks whose names start with PREFIX."""
    found = client.all_locks(prefix)
    rows = ((key_text(lock["name"]), *row) for lock in found for row in _rows(lock))
    show_list(settings, found, rows, "lock", *_HEADS)


@locks.command("show")
@click.argument("name")
@with_client
def show_(client: Client, settings: Settings, name: str) -> None:
    """Show the holders and waiters of the lock NAME.  Exit with code 1 if the lock is free."""
    found = client.lock_queue(name)
    if found is None:
        raise Stop(exit_codes.NOT_FOUND, f"nobody holds the lock {name!r}")
    show_list(settings, found, _rows(found), *_HEADS)


@locks.command("break")
@click.argument("name")
@click.argument("token", type=click.IntRange(1, 2**63 - 1), required=False)
@with_client
def break_(client: Client, settings: Settings, name: str, token: int | None) -> None:
    """Forcibly release the lock NAME, so that the next waiter acquires it.

    With TOKEN (shown by "uring locks"), only the process with that fencing token is removed, so
    nothing happens if the lock has changed hands.

    The holder's lease is revoked, which deletes its keys.  Any later write that checks the holder's
    fencing token fails.  The holder is told to stop, but may keep running briefly, or indefinitely
    if it hangs.
    """
    if not name:
        raise click.UsageError('NAME is empty; "uring locks" lists the names')
    removed = client.break_lock(name, token)
    if settings.json:
        show_json(removed)
        return
    for turns, what in ((removed["holders"], "the lock"), (removed["waiters"], "its place")):
        for turn in turns:
            who = one_line(turn["value"]) or "a process"
            click.echo(f"{who} (token {turn['token']}) has lost {what}")


def _rows(lock: dict[str, Any]) -> Iterator[tuple[Any, ...]]:
    for state, turns in (("holds", lock["holders"]), ("waits", lock["waiters"])):
        for turn in turns:
            yield state, _process(turn), age(turn), turn["token"], turn["limit"] or "shared"


def _process(turn: dict[str, Any]) -> str:
    """Describe a holder or waiter by its stored value.

    Fall back to its key if the value is empty or the key is not a regular lock key.
    """
    key = key_bytes(key_from_json(turn["key"]))
    if turn["value"] and is_lock_key(key, turn["lease"] or 0):
        return str(turn["value"])
    return f"the key {key_text(turn['key'])}"
