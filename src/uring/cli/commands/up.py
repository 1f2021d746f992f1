from pathlib import Path

import click
from click.core import ParameterSource

from uring.cli import exit_codes
from uring.cli.commands.run import require_executable
from uring.cli.exit_codes import Stop
from uring.cli.local_cluster import FIRST_PORT, NODES
from uring.cli.one_machine.empty_start import ALLOW_EMPTY
from uring.cli.one_machine.node import PORTS
from uring.cli.one_machine.supervisor import Supervisor
from uring.cli.parameter_types import UserPath
from uring.cli.progress import warn
from uring.cli.settings import Settings
from uring.cli.with_client import errors_as_exits
from uring.client.local_cluster import named_folder, spelled_folder

_EXAMPLE = "for example: uring up -- uvicorn app:app"


class _Up(click.Command):
    def parse_args(self, context: click.Context, args: list[str]) -> list[str]:
        """Insist on "--" and a command together.  click would accept either without the other."""
        command = args[args.index("--") + 1 :] if "--" in args else None
        rest = super().parse_args(context, args)
        if context.resilient_parsing:
            return rest
        if command is not None and not any(command[:1]):
            raise Stop(exit_codes.BAD_USE, f'the command after "--" is missing; {_EXAMPLE}')
        if list(context.params["command"]) != (command or []):
            raise Stop(exit_codes.BAD_USE, f'write "--" before the command; {_EXAMPLE}')
        return rest


@click.command(cls=_Up)
@click.argument("command", nargs=-1, type=click.UNPROCESSED, metavar="[-- COMMAND]")
@click.option(
    "--port",
    type=click.IntRange(1024, 65536 - NODES),
    metavar="PORT",
    help=f"The first node's port.  [default: the first free one from {FIRST_PORT}, or from "
    f"{PORTS[0]} with COMMAND]",
)
@click.option(
    "--data-dir",
    "-d",
    type=UserPath(file_okay=False, readable=False, path_type=Path),
    help="Folder for data, which is reused.  [default: uring-data, or with COMMAND, "
    "URING_NODE_DIR or uring-node]",
)
@click.option(
    "--secure", is_flag=True, help='Use TLS and tokens, with the files that "uring init" writes.'
)
@click.option(
    ALLOW_EMPTY,
    is_flag=True,
    help="If COMMAND's node has no data, create an empty cluster, even if there are signs of "
    "earlier data.",
)
@click.pass_obj
def up(
    settings: Settings,
    command: tuple[str, ...],
    port: int | None,
    data_dir: Path | None,
    secure: bool,
    allow_empty: bool,
) -> None:
    """Run a three-node development cluster until Ctrl-C, or one node for COMMAND.

    For example: uring up -- uvicorn app:app --workers 4

    The nodes listen only on 127.0.0.1, and other uring commands find them automatically.

    With COMMAND, this also works as PID 1.  It forwards SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGUSR1,
    SIGUSR2, SIGWINCH and, without a terminal, SIGTTIN and SIGTTOU.  Processes that outlive COMMAND
    get SIGTERM after five seconds, and SIGKILL 30 seconds later.  COMMAND is stopped if this
    process is killed, if five restarts of the node fail in a row, or if the node refuses replaced,
    outdated or damaged data.
    """
    if not command:
        if allow_empty:
            raise Stop(exit_codes.BAD_USE, f"{ALLOW_EMPTY} needs a command; {_EXAMPLE}")
        # Imported here, so that a command's parent starts quickly and stays small.
        from uring.cli.local_cluster.foreground import run_three_nodes

        if named_folder() is not None:
            warn('programs with URING_NODE_DIR will not use this cluster; is "-- COMMAND" missing?')
        run_three_nodes(settings, port, (data_dir or Path("uring-data")).absolute(), secure)
        return
    if secure:
        raise Stop(exit_codes.BAD_USE, "omit --secure: a command's node always requires a token")
    _refuse_other_cluster(settings)
    require_executable(command[0])
    with errors_as_exits():
        raise Stop(Supervisor(data_dir or spelled_folder(), allow_empty).run(command, port))


def _refuse_other_cluster(settings: Settings) -> None:
    source = settings.sources.get("endpoints")
    if source is None:
        return
    if source.kind is not ParameterSource.DEFAULT_MAP:
        raise Stop(
            exit_codes.BAD_USE,
            f'{source.name} already names a cluster; run the command without "uring up" to use '
            f"that cluster, or remove {source.name} to get a node for this machine only",
        )
    # Programs never read the settings file, so it was not meant for the command.
    warn(f"uring commands in other terminals will not use this node, because of {source.name}")
