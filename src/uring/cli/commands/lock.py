import logging
from contextlib import suppress
from queue import SimpleQueue

import click

from uring.cli import exit_codes
from uring.cli.command_under_lock import GRACE_SECONDS, run_command
from uring.cli.commands.run import reaping_orphans, require_executable
from uring.cli.exit_codes import Stop
from uring.cli.output import show
from uring.cli.parameter_types import Duration, Parsed
from uring.cli.runs_command import RunsCommand
from uring.cli.settings import Settings
from uring.cli.with_client import on_signals, with_client
from uring.client import LockLost
from uring.client.locks.queue import check_name
from uring.client.sync import Client, Lock
from uring.core.keyspace.limits import LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN

TTL = click.option(
    "--ttl",
    type=Duration(LEASE_TTL_MS_MIN / 1000, LEASE_TTL_MS_MAX / 1000),
    default="10s",
    show_default=True,
    help="How soon another process can take over if this one dies or is disconnected.",
)
WAIT = click.option(
    "--wait",
    type=Duration(0),
    help="How long to wait in the queue; 0 means do not wait.  [default: no limit]",
)


NAME = click.argument("name", type=Parsed("name", check_name))
_LOCK_HELP = f"""Run COMMAND while holding the lock NAME.

For example: uring lock backup -- ./backup.sh

Without --limit or --shared, only one process at a time can hold a lock.  "uring lock" exits with
COMMAND's exit code.  If the lock is lost, COMMAND gets SIGTERM, and SIGKILL after a twentieth of
the TTL, which is before its lease can expire.  The exit code is then {exit_codes.LOST}.

COMMAND receives the fencing token in URING_LOCK_TOKEN and the lock's key in URING_LOCK_KEY.
Without COMMAND, the token and key are printed, and the lock is held until Ctrl-C.

COMMAND inherits all open file descriptors, and handles Ctrl-C itself, unless it creates its own
process group, as "timeout" does.  In that case, and on SIGTERM, COMMAND and its children get
SIGTERM, and SIGKILL after {GRACE_SECONDS:g} seconds, before the lock is released.  If this process
is killed, a guard process stops them, within a quarter of the TTL.  Daemonized processes survive.

If --wait runs out, the exit code is 3, or 4 if no node responded.
"""


@click.command(cls=RunsCommand, help=_LOCK_HELP)
@NAME
@click.argument("command", nargs=-1, type=click.UNPROCESSED)
@TTL
@WAIT
@click.option(
    "--limit", type=click.IntRange(1, 2**63 - 1), metavar="N", help="Allow up to N holders."
)
@click.option("--shared", is_flag=True, help="Acquire a shared (read) lock.")
@reaping_orphans
@with_client
def lock(
    client: Client,
    settings: Settings,
    name: str,
    command: tuple[str, ...],
    ttl: float,
    wait: float | None,
    limit: int | None,
    shared: bool,
) -> None:
    hold(client.lock(name, ttl, wait=wait, limit=limit, shared=shared), command, settings)


def hold(lock: Lock, command: tuple[str, ...], settings: Settings) -> None:
    """Acquire the lock, run the command, and release the lock; exit with the command's code."""
    if command:
        require_executable(command[0])
    # Suppress the client's log warning about a lost lock.  This function reports the loss itself.
    logging.getLogger("uring.client").setLevel(logging.ERROR)
    code = exit_codes.OK
    try:
        with lock:
            if command:
                signals: SimpleQueue[int] = SimpleQueue()
                # Pass signals to run_command() instead of exiting immediately, so that the lock is
                # held until the command has exited.
                on_signals(signals.put)
                code = run_command(lock, lock.ttl, command, {}, signals)
            else:
                with suppress(KeyboardInterrupt):  # Ctrl-C is the normal way to exit.
                    show(
                        settings, {"key": lock.key, "token": lock.token}, f"{lock.key} {lock.token}"
                    )
                    lock.wait_lost()
    except LockLost as error:
        raise Stop(exit_codes.LOST, str(error)) from None
    raise Stop(code)
