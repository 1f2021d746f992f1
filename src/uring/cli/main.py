"""The entry point of the ``uring`` command, and the table of its subcommands."""

import os
from collections.abc import Iterator
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any

import click

import uring
from uring.cli import exit_codes, settings_file
from uring.cli.common_options import OPTIONS, accept_everywhere, keys_of_settings_file
from uring.cli.exit_codes import short_errors
from uring.cli.progress import warn
from uring.cli.settings import Settings
from uring.utils.inputs.environment import clean
from uring.utils.inputs.files import InputError
from uring.utils.inputs.misspellings import PREFIX, VERBATIM, unknown_variables
from uring.utils.system.windows import refuse_windows

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

COMMANDS: dict[str, dict[str, str]] = {
    "Keys and values": {
        "get": "Print the value of a key.",
        "put": "Store a value under a key.",
        "del": "Delete a key, or all keys with a prefix.",
        "list": "List keys and their values.",
        "watch": "Print changes as they happen.",
        "cas": "Compare and swap a value.",
        "txn": "Run several operations as one transaction.",
        "export": "Export keys and values as JSON lines.",
        "copy": "Copy keys from etcd to uring, or back.",
        "import": "Import exported keys and values.",
    },
    "Coordination": {
        "lock": "Run a command while holding a lock.",
        "locks": "Show or break locks.",
        "elect": "Run a command as the elected leader.",
        "cron": "Run a scheduled command on one of several machines.",
        "schedules": "Show, pause, or trigger schedules.",
        "timers": "List, set, retry, or cancel timers.",
        "work": "Run a command for each item, partition or timer.",
        "run": "Run a partition worker with immediate failover.",
        "lease": "Manage leases, which make keys expire.",
        "assignments": "List, add, or remove the items that workers share.",
        "partitions": "Show and control partitioned work.",
        "ring": "Divide work and its data among nodes.",
        "routers": "Show which web process owns which keys.",
    },
    "Clusters": {
        "up": "Start a local cluster, or run a command with one node.",
        "status": "Show the nodes' status.",
        "doctor": "Diagnose problems and suggest fixes.",
        "incident": "Report recent cluster events.",
        "members": "Show, add, or remove members.",
        "token": "Manage access tokens.",
        "backup": "Back up the cluster to a file.",
        "restore": "Create a new cluster from a backup.",
        "recover": "Recover from a permanent loss of quorum.",
        "bench": "Benchmark a cluster.",
    },
    "Installation": {
        "init": "Generate a secure cluster's files, or renew certificates.",
        "docs": "Show a page of the manual (docs/...), or list them.",
        "files": "Locate the systemd units and examples.",
        "completion": "Print a shell completion script.",
    },
}
"""Each command's one-line help, by section.  A command's code is in ``commands/NAME.py``."""

_ALL = {name: text for section in COMMANDS.values() for name, text in section.items()}


@cache
def _load(name: str) -> click.Command:
    if name == "up":
        refuse_windows("a node", lambda text: exit_codes.Stop(exit_codes.FAILED, text))
    module = f"{name}_" if name in ("del", "import", "list") else name
    command: click.Command = getattr(import_module(f"uring.cli.commands.{module}"), module)
    accept_everywhere(command)
    return command


class Commands(click.Group):
    """A click group that imports commands lazily, because some load Twisted or the storage code."""

    def make_context(
        self, info_name: str | None, args: list[str], parent: Any = None, **extra: Any
    ) -> click.Context:
        """Create the context, with option defaults from the settings file."""
        _clean_variables()
        with short_errors():
            try:
                defaults = settings_file.read(keys_of_settings_file())
            except InputError as problem:
                # "uring init" connects to nothing, and may be about to write the missing file.
                if args[:1] not in (["--help"], ["-h"], ["--version"], ["init"]):
                    raise
                warn(str(problem))
                defaults = {}
            values = {name: default.value for name, default in defaults.items()}
            more = {"default_map": values, "obj": Settings(defaults=defaults), **extra}
            return super().make_context(info_name, args, parent, **more)

    def invoke(self, context: click.Context) -> Any:
        _warn_of_unknown_variables()
        with short_errors():
            return super().invoke(context)

    def list_commands(self, context: click.Context) -> list[str]:
        return list(_ALL)

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        return _load(name) if name in _ALL else None

    def format_options(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands before the options, because new users look for them first."""
        self.format_commands(context, formatter)
        click.Command.format_options(self, context, formatter)

    def format_commands(self, context: click.Context, formatter: click.HelpFormatter) -> None:
        for title, section in COMMANDS.items():
            with formatter.section(title):
                formatter.write_dl(list(section.items()))

    def shell_complete(self, context: click.Context, incomplete: str) -> list[CompletionItem]:
        """Complete command names without importing the commands."""
        from click.shell_completion import CompletionItem

        found = [
            CompletionItem(name, help=text)
            for name, text in _ALL.items()
            if name.startswith(incomplete)
        ]
        return [*found, *click.Command.shell_complete(self, context, incomplete)]


def _clean_variables() -> None:
    """Strip quotes and whitespace from the URING_* environment variables.

    This modifies ``os.environ``, because click reads the variables from there.
    """
    for name, value in list(os.environ.items()):
        if name.startswith(PREFIX) and name not in VERBATIM:
            os.environ[name] = clean(value)


def _warn_of_unknown_variables() -> None:
    for variable, warning in unknown_variables(os.environ).items():
        # Do not warn about the variables that click derives from subcommand options, such as
        # URING_PUT_TTL.
        name = variable.removeprefix(PREFIX).partition("_")[0].lower()
        if name not in _ALL or variable not in _variables(_load(name), PREFIX + name):
            warn(warning)


def _variables(command: click.Command, prefix: str) -> Iterator[str]:
    yield from (f"{prefix}_{each.name}".upper().replace("-", "_") for each in command.params)
    for name, subcommand in getattr(command, "commands", {}).items():
        yield from _variables(subcommand, f"{prefix}_{name}")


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

    "uring COMMAND --help" explains a command.  The options below can go before or after it.
    """
