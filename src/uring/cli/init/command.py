"""The command ``uring init``."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from datetime import timedelta
from pathlib import Path

import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.init.addresses import Address, host_name
from uring.cli.init.certificates import NODE_LIFETIME
from uring.cli.init.folders import ClusterFolder
from uring.cli.parameters import Duration, Parsed, UserPath
from uring.cli.settings_file import default_path


@click.command()
@click.argument("hosts", nargs=-1, type=Parsed("address", Address.parse), metavar="HOST[:PORT]...")
@click.option(
    *("directory", "--dir", "-d"),
    type=UserPath(file_okay=False, path_type=Path),
    default="uring-cluster",
    show_default=True,
    help="Folder for the files of the cluster.",
)
@click.option("--renew", is_flag=True, help="Renew the certificates of all nodes.")
@click.option("--add", is_flag=True, help="Prepare one more node, at HOST.")
@click.option(
    *("node_id", "--id"),
    type=click.IntRange(1, 2**63 - 1),
    metavar="ID",
    help="With --add: the ID of the node.  [default: the next one]",
)
@click.option(
    *("names", "--name"),
    type=Parsed("name", host_name),
    multiple=True,
    help="One more name for the certificates, such as that of a load balancer.  Can be repeated.",
)
@click.option(
    "--valid-for",
    type=Duration(60, 3650 * 86400),
    default=f"{NODE_LIFETIME.days}d",
    show_default=True,
    help="Time until the certificates of the nodes expire.",
)
@click.option(
    "--settings/--no-settings",
    "installs_settings",
    default=True,
    help="Let the command uring use the new cluster, unless it has settings.  [default: yes]",
)
def init(
    hosts: tuple[Address, ...],
    directory: Path,
    renew: bool,
    add: bool,
    node_id: int | None,
    names: tuple[str, ...],
    valid_for: float,
    installs_settings: bool,
) -> None:
    """Write the files of a cluster with TLS and tokens: one folder for each HOST.

    The nodes form their cluster when they start.  The default port is 8080.

    \b
    uring init db1 db2 db3    a new cluster
    uring init --renew        new certificates for its nodes
    uring init --add db4      one more node
    """
    if renew and (hosts or add):
        raise click.UsageError("--renew takes no hosts and no --add: it renews all nodes")
    if add and len(hosts) != 1:
        raise click.UsageError("--add takes one host: uring init --add HOST")
    if not (hosts or renew):
        raise click.UsageError("name the machines of the nodes: uring init HOST1 HOST2 HOST3")
    if node_id is not None and not add:
        raise click.UsageError("--id is only for --add")
    folder, lifetime = ClusterFolder(directory), timedelta(seconds=valid_for)
    try:
        if renew:
            _renew(folder, names, lifetime)
        elif add:
            _explain_added(folder, folder.add_node(hosts[0], node_id, names, lifetime), hosts[0])
        elif folder.exists:
            raise ValueError(
                f"{directory} has the files of a cluster, and nothing is overwritten; use --renew, "
                "--add, or another --dir"
            )
        else:
            folder.create(hosts, names, lifetime)
            _explain_created(folder, hosts, installs_settings and _install_settings(folder))
    except ValueError as problem:
        raise Stop(exit_codes.FAILED, str(problem)) from None
    except OSError as error:
        raise Stop(exit_codes.FAILED, f"{error.filename or directory}: {error.strerror}") from None


def _install_settings(folder: ClusterFolder) -> bool:
    try:
        return folder.install_admin_settings(Path(default_path()))
    except OSError:  # such as a home that cannot be written; the output shows the alternative
        return False


def _quoted(path: Path) -> str:
    return shlex.quote(str(path))


def _how_to_start(folder: ClusterFolder, node_id: int) -> str:
    node = folder.node(node_id)
    return f"""\
  twist uring --config {_quoted(node / "uring.toml")}

or, as root with systemd, and with uring installed in the virtual environment /opt/uring:

  cp -rT {_quoted(node)} /etc/uring
  systemctl enable --now /etc/uring/uring.service"""


def _explain_created(folder: ClusterFolder, hosts: Sequence[Address], has_settings: bool) -> None:
    contents = {folder.node(n): f"for {host}" for n, host in enumerate(hosts, 1)}
    contents[folder.admin] = "the admin token, and the settings of the command uring"
    contents[folder.path / "authority"] = "signs certificates; copy it to no node"
    width = max(len(str(path)) for path in contents)
    table = "\n".join(f"  {path!s:{width}}  {text}" for path, text in contents.items())
    if has_settings:
        use = f"The command uring now uses this cluster (see {default_path()}):\n"
    else:
        settings = _quoted(folder.admin.absolute() / "config.toml")
        use = f"To use this cluster:\n\n  export URING_SETTINGS={settings}"
    click.echo(f"""\
Wrote these folders:

{table}

Copy the folder of each node to its machine, and start the node there, for example:

{_how_to_start(folder, 1)}

The nodes form their cluster by themselves.  {use}
  uring put greeting hello""")
    if len(hosts) < 3:
        click.echo("\nWith fewer than three nodes, the cluster stops when one fails.", err=True)


def _explain_added(folder: ClusterFolder, node_id: int, address: Address) -> None:
    click.echo(f"""\
Wrote {folder.node(node_id)}.  Copy it to {address.host}, and start the node there:

{_how_to_start(folder, node_id)}

Then add it to the cluster:

  uring members add {node_id} {shlex.quote(str(address))}""")


def _renew(folder: ClusterFolder, names: Sequence[str], lifetime: timedelta) -> None:
    for file, certificate in folder.renew(names, lifetime).items():
        click.echo(f"{file} is valid until {certificate.not_valid_after_utc:%F %R} UTC.")
    click.echo("\nCopy each file to its node, which uses it at once, without a restart.")
