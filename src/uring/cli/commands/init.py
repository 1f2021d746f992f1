import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import timedelta
from functools import partial
from pathlib import Path

import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.init import compose, installed_settings, instructions, kubernetes
from uring.cli.init.addresses import DEFAULT_PORT, Address, client_name, host_name, image_name
from uring.cli.init.certificates import NODE_LIFETIME
from uring.cli.init.compose import ComposeFolder
from uring.cli.init.folders import ClusterFolder
from uring.cli.init.kubernetes import KubernetesFolder
from uring.cli.parameter_types import Duration, Parsed, UserPath
from uring.cli.progress import warn
from uring.cli.settings_file import default_path
from uring.utils.system.file_checks import exists


@click.command()
@click.argument("hosts", nargs=-1, type=Parsed("address", Address.parse), metavar="HOST[:PORT]...")
@click.option(
    *("directory", "--dir", "-d"),
    type=UserPath(file_okay=False, path_type=Path),
    default="uring-cluster",
    show_default=True,
    help="Folder for the cluster's files.",
)
@click.option("for_compose", "--compose", is_flag=True, help="Write a Docker Compose project.")
@click.option(
    "--nodes",
    type=click.Choice(["1", "3"]),
    help="Number of nodes (--compose only).  [default: 3]",
)
@click.option(
    "--port",
    type=click.IntRange(1, 65000),
    metavar="PORT",
    help="The port that the first node publishes on the host (--compose only).  [default: 8080]",
)
@click.option("for_kubernetes", "--kubernetes", is_flag=True, help="Write Kubernetes manifests.")
@click.option(
    "--image",
    type=Parsed("image", image_name),
    help="The container image.  By default, Compose builds the image from your uring checkout.",
)
@click.option(
    "--namespace",
    type=Parsed("name", kubernetes.namespace_name),
    help="An existing Kubernetes namespace.  By default, a namespace named uring is created.",
)
@click.option("--renew", is_flag=True, help="Renew all node and client certificates.")
@click.option("--add", is_flag=True, help="Prepare one more node, at HOST.")
@click.option(
    *("node_id", "--id"),
    type=click.IntRange(1, 2**63 - 1),
    metavar="ID",
    help="ID of the node that --add prepares.  [default: the next unused ID]",
)
@click.option(
    *("names", "--name"),
    type=Parsed("name", host_name),
    multiple=True,
    help="A host name that all nodes share, such as the name of a load balancer.  Repeatable.",
)
@click.option(
    *("clients", "--client"),
    type=Parsed("name", client_name),
    multiple=True,
    help="Issue a client certificate with this name.  Repeatable.",
)
@click.option(
    "--require-certificates",
    is_flag=True,
    help="Require client certificates.",
)
@click.option(
    "--valid-for",
    type=Duration(60, 3650 * 86400),
    default=f"{NODE_LIFETIME.days}d",
    show_default=True,
    help="Time until the certificates expire.",
)
@click.option(
    "--settings/--no-settings",
    "installs_settings",
    default=True,
    help="Write a settings file for the new cluster, if none exists yet.  [default: yes]",
)
def init(
    hosts: tuple[Address, ...],
    directory: Path,
    for_compose: bool,
    nodes: str | None,
    port: int | None,
    for_kubernetes: bool,
    image: str | None,
    namespace: str | None,
    renew: bool,
    add: bool,
    node_id: int | None,
    names: tuple[str, ...],
    clients: tuple[str, ...],
    require_certificates: bool,
    valid_for: float,
    installs_settings: bool,
) -> None:
    """Generate the files for a cluster with TLS and tokens, one folder per HOST.

    The nodes form their cluster when they start.  The default port is 8080.

    \b
    uring init db1 db2 db3            a new cluster
    uring init db1 --name uring.lan   a single node, which can grow later
    uring init --compose              a project for Docker Compose
    uring init --kubernetes --image registry.example/uring:1
    uring init --add db2              one more node
    uring init --client app           a certificate for a client
    uring init --renew                new node and client certificates

    --add issues a certificate that covers the cluster's shared host names, plus any --name.  It
    adds the new node's address to each generated config.toml, and to your own settings file if that
    names this cluster's CA.  --renew keeps the certificates' private keys and host names, and adds
    any --name.
    """
    _check_one_kind(for_compose, for_kubernetes, bool(hosts or add or renew))
    _check_containers(for_compose, nodes, port, for_kubernetes, image, namespace)
    folder: ClusterFolder
    if for_compose:
        folder = ComposeFolder(directory, port or DEFAULT_PORT, image, names)
        hosts = compose.addresses(int(nodes or 3))
        names = (compose.SHARED_NAME, *names)
    elif for_kubernetes:
        folder = KubernetesFolder(directory, namespace or "uring", image or "", not namespace)
        hosts = folder.pods()
        names = (*folder.service_names(), *names)
    else:
        folder = _existing_or_plain(directory)
    _check_usage(hosts, renew, add, node_id, names, bool(clients) or require_certificates)
    lifetime = timedelta(seconds=valid_for)
    clients = tuple(dict.fromkeys(clients))
    is_new = bool(hosts) and not add
    with _errors_stop(directory):
        _refuse_to_overwrite(folder, is_new, clients)
        if is_new:
            folder.create(hosts, names, lifetime)
        elif add:
            _add(folder, hosts[0], node_id, names, lifetime, installs_settings)
        elif renew:
            instructions.renewed(folder, folder.renew(names, lifetime))
        if require_certificates:
            folder.require_certificates(lifetime)
        if renew or require_certificates:
            _distribute_certificates(folder, installs_settings)
        for name in clients:
            folder.add_client(name, lifetime)
        if is_new:
            instructions.created(folder, names, installs_settings and _install_settings(folder))
        elif require_certificates:
            instructions.certificates_required(folder)
        if clients:
            instructions.clients_added(folder, clients)


@contextmanager
def _errors_stop(directory: Path) -> Iterator[None]:
    try:
        yield
    except ValueError as problem:
        raise Stop(exit_codes.FAILED, str(problem)) from None
    except OSError as error:
        raise Stop(exit_codes.FAILED, f"{error.filename or directory}: {error.strerror}") from None


def _existing_or_plain(path: Path) -> ClusterFolder:
    return ComposeFolder.at(path) or KubernetesFolder.at(path) or ClusterFolder(path)


def _check_one_kind(*kinds: bool) -> None:
    if sum(kinds) > 1:
        raise click.UsageError(
            "--compose and --kubernetes each write a new cluster, and name its nodes themselves; "
            "use one of them, without hosts, --add and --renew"
        )


def _check_containers(
    for_compose: bool,
    nodes: str | None,
    port: int | None,
    for_kubernetes: bool,
    image: str | None,
    namespace: str | None,
) -> None:
    if (nodes or port) and not for_compose:
        raise click.UsageError("--nodes and --port are only for --compose")
    if namespace and not for_kubernetes:
        raise click.UsageError("--namespace is only for --kubernetes")
    if image and not (for_compose or for_kubernetes):
        raise click.UsageError("--image is only for --compose and --kubernetes")
    if for_kubernetes and not image:
        raise click.UsageError(
            "no image of uring is published; build one in the checkout with "
            f'"docker build -t IMAGE -f {compose.CONTAINERFILE} .", push it, and add --image IMAGE'
        )


def _check_usage(
    hosts: Sequence[Address],
    renew: bool,
    add: bool,
    node_id: int | None,
    names: Sequence[str],
    concerns_clients: bool,
) -> None:
    if renew and (hosts or add):
        raise click.UsageError("--renew takes no hosts and no --add: it renews all nodes")
    if add and len(hosts) != 1:
        raise click.UsageError("--add takes one host: uring init --add HOST")
    if not (hosts or renew or concerns_clients):
        raise click.UsageError("specify the nodes' hosts: uring init HOST1 HOST2 HOST3")
    if node_id is not None and not add:
        raise click.UsageError("--id is only for --add")
    if names and not (hosts or renew):
        raise click.UsageError("--name is for nodes; to add a name to them, write --renew --name")


def _refuse_to_overwrite(folder: ClusterFolder, is_new: bool, clients: Sequence[str]) -> None:
    if is_new and folder.exists:
        raise ValueError(
            f"{folder.path} has the files of a cluster, and will not be overwritten; use --renew, "
            "--add, or another --dir"
        )
    if taken := [each for each in map(folder.client, clients) if exists(each)]:
        raise ValueError(f"{taken[0]} exists, and will not be overwritten; use --renew")


def _add(
    folder: ClusterFolder,
    address: Address,
    node_id: int | None,
    names: Sequence[str],
    lifetime: timedelta,
    changes_settings: bool,
) -> None:
    node_id = folder.add_node(address, node_id, names, lifetime)
    instructions.added(folder, node_id, address)
    founder = folder.introduce_to_founder(address)
    # If the first node's configuration changed, tell the user to copy it to that node.  With
    # Compose this is unnecessary, because the containers mount the node folders.
    if founder and not isinstance(folder, ComposeFolder):
        instructions.founder_changed(founder)
    (endpoint,) = folder.endpoints({node_id: address})
    add = partial(installed_settings.add_endpoint, endpoint=f"https://{endpoint}")
    for file in _change_settings(folder, changes_settings, add, "*/config.toml"):
        click.echo(f"Added the node to the endpoints in {file}.")


def _distribute_certificates(folder: ClusterFolder, changes_settings: bool) -> None:
    if isinstance(folder, KubernetesFolder):
        folder.update_secrets()
    if exists(folder.admin / "client.pem"):
        use = partial(installed_settings.use_certificate, admin=folder.admin)
        _change_settings(folder, changes_settings, use)


def _install_settings(folder: ClusterFolder) -> bool:
    try:
        return installed_settings.install(folder.admin, Path(default_path()))
    # The home directory may be read-only, for example.  The printed instructions then tell the user
    # to set URING_SETTINGS instead.
    except OSError:
        return False


def _change_settings(
    folder: ClusterFolder,
    also_installed: bool,
    change: Callable[[Path], None],
    pattern: str = "admin/config.toml",
) -> list[Path]:
    """Apply ``change`` to the settings files in ``folder`` that match ``pattern``.

    If ``also_installed`` is true, also change the user's own settings files that refer to this
    cluster.  Return the files that were changed.
    """
    files = sorted(folder.path.glob(pattern))
    if also_installed:
        own = map(Path, filter(None, (default_path(), os.environ.get("URING_SETTINGS"))))
        files += [each for each in own if installed_settings.is_for_cluster(each, folder.admin)]
    changed = []
    for file in {each.resolve(): each for each in files}.values():
        try:
            change(file)
            changed.append(file)
        except (OSError, ValueError) as problem:
            warn(f"{file} was not changed, so compare it with the others: {problem}")
    return changed
