"""Prints what ``uring init`` has written, and what to do next."""

from __future__ import annotations

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

import click
from cryptography import x509

from uring.cli.init.addresses import Address
from uring.cli.init.folders import ClusterFolder
from uring.cli.progress import warn
from uring.cli.settings_file import default_path
from uring.cli.twist import twist_uring


def created(folder: ClusterFolder, names: Sequence[str], has_settings: bool) -> None:
    addresses = folder.addresses()
    contents = {folder.node(node_id): f"for {each}" for node_id, each in addresses.items()}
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

Copy the folder of each node to its machine (scp -rp), and start the node there, for example:

{_how_to_start(folder, 1)}

The nodes form their cluster by themselves.  {use}
  uring put greeting hello""")
    if len(addresses) < 3:
        click.echo(
            "\nWith fewer than three nodes, the cluster stops when one fails.  Keep backups, and "
            "add nodes later:\n\n  uring init --add HOST" + _dir_option(folder),
            err=True,
        )
    if set(names) & {each.host for each in addresses.values()}:
        warn(
            "--name repeats the name of a node.  Other nodes connect to this name, so it must "
            "never lead to another node; choose a second name for programs."
        )


def added(folder: ClusterFolder, node_id: int, address: Address) -> None:
    click.echo(f"""\
Wrote {folder.node(node_id)}.  Copy it to {address.host} (scp -rp), and start the node there:

{_how_to_start(folder, node_id)}

Then add it to the cluster:

  uring members add {node_id} {shlex.quote(str(address))}
""")


def founder_changed(configuration: Path) -> None:
    click.echo(f"""\
Copy {configuration} to its node again, which needs no restart.  With the
old file, that node would found a second cluster if it lost its disk.
""")


def renewed(certificates: Mapping[Path, x509.Certificate]) -> None:
    for file, certificate in certificates.items():
        click.echo(f"{file} is valid until {certificate.not_valid_after_utc:%F %R} UTC.")
    click.echo("\nCopy each file to its node or client, which uses it without a restart.")


def certificates_required(folder: ClusterFolder) -> None:
    click.echo(f"""\
The files uring.toml in {folder.path} now require certificates of clients, and the admin has one.
When all programs have theirs, copy each uring.toml to its node, and restart one node at a time.""")


def clients_added(folder: ClusterFolder, names: Sequence[str]) -> None:
    for name in names:
        click.echo(f"""
Wrote {folder.client(name)}.  Give its certificate a role, and use it in the program:

  uring token add {name} --certificate --role write
  Client(..., ca="ca.pem", cert="client.pem", key="client.key")""")
    if not folder.requires_certificates:
        click.echo(f"""
The nodes do not ask for certificates yet.  To require one of every client:

  uring init --require-certificates{_dir_option(folder)}""")


def _dir_option(folder: ClusterFolder) -> str:
    return "" if folder.path == Path("uring-cluster") else f" --dir {_quoted(folder.path)}"


def _quoted(path: Path) -> str:
    return shlex.quote(str(path))


def _how_to_start(folder: ClusterFolder, node_id: int) -> str:
    # The unit's user is not the owner of the files, so root's umask must not narrow their modes.
    return f"""\
  {twist_uring()} --config {_quoted(folder.configuration(node_id))}

or, as root with systemd, and with uring installed in the virtual environment /opt/uring:

  cp -rT --preserve=mode {_quoted(folder.node(node_id))} /etc/uring
  systemctl enable --now /etc/uring/uring.service"""
