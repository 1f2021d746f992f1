"""The command ``uring``, with a table of all its commands."""

from __future__ import annotations

import os
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any

import click

import uring
from uring.cli import exit_codes
from uring.cli.settings import OPTIONS, Settings, accept_everywhere

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

COMMANDS: dict[str, dict[str, tuple[str, str]]] = {
    "Keys and values": {
        "get": ("keys.get", "Print the value of a key."),
        "put": ("keys.put", "Store a value under a key."),
        "del": ("keys.delete", "Delete a key, or all keys with a prefix."),
        "list": ("keys.list_", "List keys and their values."),
        "watch": ("watch.watch", "Print changes as they happen."),
        "cas": ("keys.cas", "Replace a value only if it is the expected one."),
        "txn": ("keys.txn", "Run several operations as one transaction."),
        "export": ("import_export.export", "Print keys and values, one JSON object on each line."),
        "copy": ("copy.copy", "Copy keys from etcd to uring, or back."),
        "import": ("import_export.import_", "Store keys and values that were exported."),
    },
    "Coordination": {
        "lock": ("locks.lock", "Run a command while holding a lock."),
        "locks": ("lock_queues.locks", "Show who holds locks and who waits, or break one."),
        "elect": ("locks.elect", "Run a command as the leader of an election."),
        "cron": ("cron.cron", "Run a command at fixed times, on one of several machines."),
        "schedules": ("schedules.schedules", "Show, pause, or start the runs of schedules."),
        "run": ("workers.run", "Run a worker whose partitions move at once if it is killed."),
        "lease": ("leases.lease", "Delete keys when their owner no longer renews them."),
        "partitions": ("partitions.partitions", "Show the work that programs share."),
        "ring": ("ring.ring", "Divide work, and its data, among nodes."),
    },
    "Clusters": {
        "up": ("up.up", "Start a cluster of three nodes on this machine."),
        "status": ("status.status", "Show the state of the nodes."),
        "doctor": ("doctor.command.doctor", "Find out what is wrong, and what to do about it."),
        "incident": ("incident.command.incident", "Report what happened to the cluster."),
        "members": ("members.members", "Show, add, or remove members."),
        "token": ("tokens.token", "Manage access tokens."),
        "backup": ("backups.backup", "Write a copy of the whole cluster to a file."),
        "restore": ("backups.restore", "Create a new cluster from a backup."),
        "recover": ("recover.recover", "Rescue a cluster that has lost its quorum for good."),
        "bench": ("bench.bench", "Measure how fast a cluster is."),
    },
    "Installation": {
        "files": ("install.files", "Show where the systemd units and examples are."),
        "completion": ("install.completion", "Print the completion script for your shell."),
    },
}
"""By section and name: the command's place below uring.cli, and its description."""

_ALL = {name: found for section in COMMANDS.values() for name, found in section.items()}


@cache
def _load(name: str) -> click.Command:
    module, _, attribute = _ALL[name][0].rpartition(".")
    command: click.Command = getattr(import_module(f"uring.cli.{module}"), attribute)
    accept_everywhere(command)
    return command


class Commands(click.Group):
    """Imports a command only when it is needed: some of them need Twisted, and some the store."""

    def make_context(self, *args: Any, **extra: Any) -> click.Context:
        """Take defaults from the configuration file."""
        more = {"default_map": _configured(), "obj": Settings(), **extra}
        return super().make_context(*args, **more)

    def list_commands(self, context: click.Context) -> list[str]:
        return list(_ALL)

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        return _load(name) if name in _ALL else None

    def format_options(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands first: they are what a newcomer looks for."""
        self.format_commands(context, formatter)
        click.Command.format_options(self, context, formatter)

    def format_commands(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        for title, section in COMMANDS.items():
            with formatter.section(title):
                formatter.write_dl([(name, text) for name, (_, text) in section.items()])

    def shell_complete(self, context: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete the name of a command without importing any."""
        from click.shell_completion import CompletionItem

        found = [
            CompletionItem(name, help=text)
            for name, (_, text) in _ALL.items()
            if name.startswith(incomplete)
        ]
        return [*found, *click.Command.shell_complete(self, context, incomplete)]


def _configured() -> dict[str, Any]:
    """Return the options in the configuration file, if there is one."""
    home = os.environ.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    path = os.path.join(home, "uring", "config.toml")
    if not os.path.exists(path):
        return {}
    import tomllib

    known = [option.name for option in OPTIONS if option.name and not option.is_flag]
    try:
        with open(path, "rb") as file:
            found = {name.replace("-", "_"): value for name, value in tomllib.load(file).items()}
    except (OSError, ValueError) as problem:
        raise click.UsageError(f"{path} cannot be read: {problem}") from None
    for name, value in found.items():
        if name not in known:
            raise click.UsageError(f"{path}: there is no option {name!r}; use {', '.join(known)}")
        if isinstance(value, list):
            found[name] = ",".join(map(str, value))
    return found


@click.command(
    cls=Commands,
    params=list(OPTIONS),
    context_settings={"help_option_names": ["-h", "--help"], "auto_envvar_prefix": "URING"},
    epilog=exit_codes.TABLE,
)
@click.version_option(uring.__version__, prog_name="uring", allow_from_autoenv=False)
def main() -> None:
    """Store small data safely on several machines, and coordinate programs with it.

    \b
    To try it, start a cluster on this machine with "uring up".  Then, in another terminal:
      uring put greeting hello
      uring get greeting
      uring watch

    "uring COMMAND --help" explains a command.  The options below can stand before or after it.
    """
