from contextlib import suppress

import click

from uring.cli import exit_codes
from uring.cli.commands.lock import NAME, TTL, WAIT, hold
from uring.cli.commands.run import reaping_orphans
from uring.cli.exit_codes import Stop
from uring.cli.output import show
from uring.cli.runs_command import RunsCommand
from uring.cli.settings import Settings
from uring.cli.with_client import with_client
from uring.client import Leader
from uring.client.sync import Client


@click.command(cls=RunsCommand)
@NAME
@click.argument("value", required=False)
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
@click.option("--listen", is_flag=True, help="Print the leader whenever it changes, until Ctrl-C.")
@TTL
@WAIT
@reaping_orphans
@with_client
def elect(
    client: Client,
    settings: Settings,
    name: str,
    value: str | None,
    command: tuple[str, ...],
    listen: bool,
    ttl: float,
    wait: float | None,
) -> None:
    """Join the election NAME, and run COMMAND while this process is the leader.

    For example: uring elect main "$(hostname)" -- ./main.sh

    VALUE identifies the leader to other processes.  COMMAND is started and stopped in the same way
    as with "uring lock".  If you omit VALUE, the current leader is printed.
    """
    election = client.election(name, ttl)
    if value is not None and not listen:
        hold(election.campaign(value, wait), command, settings)
    elif value is not None:
        raise click.UsageError("--listen only prints the leader: omit VALUE")
    elif listen:
        with suppress(KeyboardInterrupt):  # Ctrl-C is the normal way to exit.
            for leader in election.observe():
                _show(leader, settings)
    else:
        leader = election.leader()
        if leader is None:
            raise Stop(exit_codes.NOT_FOUND, f"the election {name!r} has no leader")
        _show(leader, settings)


def _show(leader: Leader | None, settings: Settings) -> None:
    value = None if leader is None else leader.value
    text = value.decode("utf-8", "replace") if isinstance(value, bytes) else value
    token, key = (0, None) if leader is None else (leader.token, leader.key)
    show(settings, {"value": text, "token": token, "key": key}, "-" if text is None else text)
