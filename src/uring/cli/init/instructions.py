"""Prints what ``uring init`` has written, and what to do next."""

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path

import click
from cryptography import x509

from uring.cli.init.addresses import Address
from uring.cli.init.compose import ComposeFolder
from uring.cli.init.folders import ClusterFolder
from uring.cli.init.kubernetes import KubernetesFolder
from uring.cli.progress import warn
from uring.cli.settings_file import default_path
from uring.server.start_command import twist_uring


def created(folder: ClusterFolder, names: Sequence[str], has_settings: bool) -> None:
    if isinstance(folder, ComposeFolder | KubernetesFolder):
        _containers_created(folder, has_settings)
    else:
        _machines_created(folder, names, has_settings)


def _containers_created(folder: ComposeFolder | KubernetesFolder, has_settings: bool) -> None:
    if isinstance(folder, ComposeFolder):
        start = f"{_compose(folder)} up --wait"
    else:
        kubectl = f"kubectl -n {folder.namespace}"
        commands = [f"kubectl apply -f {_quoted(folder.manifests)}"]
        if folder.creates_namespace:
            commands.insert(0, f"kubectl apply -f {_quoted(folder.namespace_file)}")
        commands += [
            f"{kubectl} wait --for=jsonpath='{{.status.availableReplicas}}'=3 --timeout=5m "
            "statefulset/uring  # needs three machines",
            f"{kubectl} port-forward service/uring {folder.endpoints({})[0].port}:8080 &",
        ]
        start = "\n  ".join(commands)
    click.echo(f"""\
Wrote {folder.path}.  It contains the keys and the admin token, so only you can open it.
Start the cluster:

  {start}

{_first_write(folder, has_settings)}""")


def _first_write(folder: ClusterFolder, has_settings: bool) -> str:
    if has_settings:
        use = f"The uring command now uses this cluster (see {default_path()}):\n"
    else:
        settings = _quoted(folder.admin.absolute() / "config.toml")
        use = f"To use this cluster:\n\n  export URING_SETTINGS={settings}"
    return f"{use}\n  uring put greeting hello"


def _machines_created(folder: ClusterFolder, names: Sequence[str], has_settings: bool) -> None:
    addresses = folder.addresses()
    contents = {folder.node(node_id): f"for {each}" for node_id, each in addresses.items()}
    contents[folder.admin] = "the admin token, and the settings for the uring command"
    contents[folder.path / "authority"] = "signs certificates; never copy it to a node"
    width = max(len(str(path)) for path in contents)
    table = "\n".join(f"  {path!s:{width}}  {text}" for path, text in contents.items())
    click.echo(f"""\
Wrote these folders:

{table}

Copy each node's folder to its machine (scp -rp), and start the node there, for example:

{_how_to_start(folder, 1)}

The nodes form their cluster by themselves.  {_first_write(folder, has_settings)}""")
    if len(addresses) < 3:
        click.echo(
            "\nWith fewer than three nodes, the cluster stops when one fails.  Keep backups, and "
            "add nodes later:\n\n  uring init --add HOST" + _dir_option(folder),
            err=True,
        )
    if set(names) & {each.host for each in addresses.values()}:
        warn(
            "--name is already a node's name.  Other nodes connect to this name, so it must "
            "never lead to another node; choose a second name for programs."
        )


def added(folder: ClusterFolder, node_id: int, address: Address) -> None:
    if isinstance(folder, ComposeFolder):
        start = f"Start the node:\n\n  {_compose(folder)} up --detach {address.host}"
    else:
        start = f"Copy it to {address.host} (scp -rp), and start the node there:\n\n"
        start += _how_to_start(folder, node_id)
    click.echo(f"""\
Wrote {folder.node(node_id)}.  {start}

Then add it to the cluster:

  uring members add {node_id} {shlex.quote(str(address))}
""")


def founder_changed(configuration: Path) -> None:
    click.echo(f"""\
Copy {configuration} to its node again, which needs no restart.  With the
old file, that node would create a second cluster if it lost its disk.
""")


def renewed(folder: ClusterFolder, certificates: Mapping[Path, x509.Certificate]) -> None:
    for file, certificate in certificates.items():
        click.echo(f"{file} is valid until {certificate.not_valid_after_utc:%F %R} UTC.")
    if isinstance(folder, ComposeFolder):
        click.echo(
            "\nThe nodes use their files without a restart.  Copy each client's files to it."
        )
    elif isinstance(folder, KubernetesFolder):
        click.echo(f"""
Copy each client's files to it.  The nodes use theirs without a restart, after this command:

  kubectl apply -f {_quoted(folder.secrets)}""")
    else:
        click.echo("\nCopy each file to its node or client, which uses it without a restart.")


def certificates_required(folder: ClusterFolder) -> None:
    deliver = "copy each uring.toml to its node, and "
    if isinstance(folder, ComposeFolder):
        deliver = ""
    elif isinstance(folder, KubernetesFolder):
        deliver = f"apply {folder.secrets}, and "
    click.echo(f"""\
The uring.toml files in {folder.path} now require client certificates, and the admin has one.
When all programs have theirs, {deliver}restart one node at a time.""")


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


def _compose(folder: ComposeFolder) -> str:
    return f"docker compose -f {_quoted(folder.file)}"


def _dir_option(folder: ClusterFolder) -> str:
    return "" if folder.path == Path("uring-cluster") else f" --dir {_quoted(folder.path)}"


def _quoted(path: Path) -> str:
    return shlex.quote(str(path))


def _how_to_start(folder: ClusterFolder, node_id: int) -> str:
    # The cp command below preserves file modes.  Otherwise, root's umask could make the copies
    # unreadable for the user that the service runs as.
    return f"""\
  {twist_uring()} --config {_quoted(folder.configuration(node_id))}

or, as root with systemd, and with uring installed in the virtual environment /opt/uring:

  cp -rT --preserve=mode {_quoted(folder.node(node_id))} /etc/uring
  systemctl enable --now /etc/uring/uring.service"""
