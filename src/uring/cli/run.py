"""The command ``uring run``."""

from __future__ import annotations

import click

from uring.cli.child_process import require_executable, run_under_witness


@click.command()
@click.argument("name")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
def run(name: str, command: tuple[str, ...]) -> None:
    """Run COMMAND, a worker that shares the partitions NAME with others.

    For example, in a container: uring run jobs -- python worker.py

    If COMMAND is killed, other workers get its partitions at once.  Without "uring run", this works
    unless COMMAND is the first process of a container, with which all its other processes end.

    COMMAND gets the signals that are sent to this process, and NAME in URING_PARTITIONS.  The exit
    code is that of COMMAND.
    """
    require_executable(command[0])
    run_under_witness(command, {"URING_PARTITIONS": name})
