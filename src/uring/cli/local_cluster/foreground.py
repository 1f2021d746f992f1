"""Runs a three-node cluster until Ctrl-C, for ``uring up`` without a command."""

import os
import secrets
import shlex
import shutil
import signal
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import click
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import deferLater, react

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.init.addresses import Address
from uring.cli.init.atomic_writes import keep_out_of_git
from uring.cli.init.certificates import NODE_LIFETIME
from uring.cli.init.folders import ClusterFolder
from uring.cli.local_cluster import FIRST_PORT, NODES
from uring.cli.local_cluster.cluster import (
    Cluster,
    Node,
    PortTaken,
    SecureCluster,
    data_of,
    require_free,
)
from uring.cli.local_cluster.moves import move_options
from uring.cli.local_cluster.server import NodeStopped, UringServer
from uring.cli.one_machine.folder import NodeFolder
from uring.cli.progress import warn
from uring.cli.settings import Settings
from uring.cli.with_client import errors_as_exits
from uring.client.local_cluster import (
    Access,
    announced,
    current_directory,
    lock_ports,
    running,
    shared_directory_warning,
)
from uring.errors import UringError
from uring.raft_node.store.directory import has_data
from uring.raft_node.store.failures import DirectoryError
from uring.server.recovery.recover import opened
from uring.utils.inputs.files import read_text
from uring.utils.runtime.endpoints import SECURE
from uring.utils.runtime.tls_contexts import authorities
from uring.utils.system.durable_files import replace_file
from uring.utils.system.file_checks import exists

FAILED = 1
HOST = "127.0.0.1"
_LAST_PORT = 9081


def run_three_nodes(settings: Settings, port: int | None, data_dir: Path, secure: bool) -> None:
    if NodeFolder(data_dir).exists:
        raise Stop(
            exit_codes.FAILED,
            f'{data_dir} belongs to the single node of "uring up -- COMMAND"; add the command, or '
            "choose another --data-dir",
        )
    if others := running(data_dir):
        raise Stop(exit_codes.FAILED, f"this cluster is already running: {_url(others[0])}")
    folder = ClusterFolder(data_dir)
    with ExitStack() as choosing:
        options: list[str] = []
        nodes: list[Node] = []
        try:
            if folder.exists:
                _continue_secure(folder, port)
                port = 0  # Unused: the existing configuration files specify the ports.
            else:
                if port is None:
                    # Take a file lock, so that two clusters that start at the same time do not
                    # choose the same ports.  If the lock cannot be taken, continue without it.
                    with suppress(OSError):
                        choosing.callback(os.close, lock_ports())
                    port = _free_port()
                require_free(HOST, range(port, port + NODES))
                if secure:
                    _create_secure(folder, port)
                else:
                    _require_founder(data_dir)
                    nodes = [_node(data_dir, number + 1, port + number) for number in range(NODES)]
                    options = _prepare_plain(data_dir)
        except (PortTaken, ValueError) as error:
            raise Stop(exit_codes.FAILED, str(error)) from None
        except OSError as error:
            text = f"{error.filename or data_dir}: {error.strerror}"
            raise Stop(exit_codes.FAILED, text) from None

        def make(reactor: Any) -> Cluster:
            if folder.exists:
                return SecureCluster(folder, reactor)
            return Cluster(nodes, data_dir, options=options, reactor=reactor)

        def formed(cluster: Cluster, seconds: float) -> None:
            choosing.close()
            _explain(cluster, settings)

        click.echo(f"Starting {NODES} nodes ...")
        run_cluster(make, formed=formed)


def _require_founder(data_dir: Path) -> None:
    """Without its data, node 1 would create an empty cluster if it starts before the others."""
    if has_data(founder := data_of(data_dir, 1)):
        return
    others = [data_of(data_dir, node_id) for node_id in range(2, NODES + 1)]
    for node_id, data in enumerate(others, 2):
        with suppress(DirectoryError, ValueError), opened(data, node_id) as directory:
            if directory.identity.cluster_id:
                raise Stop(
                    exit_codes.FAILED,
                    f"{founder} has no data, but node {node_id} belongs to a cluster; put it "
                    "back.  To delete that cluster and start empty, run: "
                    f"rm -rf {shlex.join(map(str, others))}",
                )


def _node(data_dir: Path, node_id: int, port: int) -> Node:
    options = move_options(data_of(data_dir, node_id), node_id, f"{HOST}:{port}")
    return Node(port, node_id, node_id == 1, options)


def _prepare_plain(data_dir: Path) -> list[str]:
    """Create the folder of a cluster without TLS, and return the options for its nodes.

    The nodes share a secret.  Otherwise, a local user could pose as one, and so bypass any tokens.
    """
    if not exists(data_dir) or not any(data_dir.iterdir()):
        data_dir.mkdir(0o700, parents=True, exist_ok=True)
        keep_out_of_git(data_dir)
    if os.environ.get("URING_PEER_SECRET") or os.environ.get("URING_PEER_SECRET_FILE"):
        return []
    secret = data_dir.absolute() / "peer-secret"
    if not exists(secret):
        replace_file(secret, secrets.token_hex(32).encode())
    secret.chmod(0o600)
    # A file system without modes, such as a Windows drive under WSL, exposes the data anyway.
    return [] if secret.stat().st_mode & 0o007 else [f"--peer-secret-file={secret}"]


def _create_secure(folder: ClusterFolder, port: int) -> None:
    if exists(folder.path) and any(folder.path.iterdir()):
        raise ValueError(
            f"{folder.path} is not empty and does not contain a secure cluster; choose another "
            "--data-dir"
        )
    folder.create([Address(HOST, port + number) for number in range(NODES)], (), NODE_LIFETIME)


def _continue_secure(folder: ClusterFolder, port: int | None) -> None:
    """Validate the files of an existing secure cluster, and renew its certificates."""
    addresses = list(folder.addresses().values())
    if len(addresses) != NODES or any(each.host != HOST for each in addresses):
        raise ValueError(
            f'{folder.path} contains a cluster that "uring up" did not create; choose another '
            "--data-dir"
        )
    if port not in (None, addresses[0].port):
        raise ValueError(f"this cluster starts at port {addresses[0].port}; omit --port")
    require_free(HOST, [each.port for each in addresses])
    read_text(folder.admin / "token")
    authorities(str(folder.admin / "ca.pem"))
    folder.renew((), NODE_LIFETIME)


def _url(endpoint: str) -> str:
    return f"{endpoint}/" if endpoint.startswith(SECURE) else f"http://{endpoint}/"


def _free_port() -> int:
    """Return the first of NODES consecutive free ports.  Raises PortTaken if there are none."""
    for port in range(FIRST_PORT, _LAST_PORT, 10):
        with suppress(PortTaken):
            require_free(HOST, range(port, port + NODES))
            return port
    raise PortTaken(f"there are no free ports from {FIRST_PORT} to {_LAST_PORT}; choose a --port")


def _explain(cluster: Cluster, settings: Settings) -> None:
    """Print the cluster's addresses and some commands to try."""
    program = _program()
    first = cluster.scheme + cluster.servers[0].address
    files = {"--ca": cluster.ca, "--token-file": cluster.token_file}
    # If endpoints are configured, a plain "uring" command would connect to them instead of this new
    # cluster.  The example commands then need explicit connection options.
    if settings.endpoints:
        options = [word for name, file in files.items() if file for word in (name, file)]
        program += " " + shlex.join(["-e", first, *options])
    access = f"Authority:  {cluster.ca}\nToken:      {cluster.token_file}\n" if cluster.ca else ""
    nodes = "\n".join(
        f"Node {each.node_id}:     {each.address}, process {each.pid()}" for each in cluster.servers
    )
    click.echo(f"""
A cluster of {NODES} nodes is running.  Ctrl-C stops it.

Dashboard:  {_url(first)}
Data:       {cluster.directory}
{access}{nodes}

Try these commands in another terminal:

  {program} put greeting hello
  {program} get greeting
  {program} watch --snapshot greeting
""")


def _program() -> str:
    """Return the shell command that the user can type to run this program again."""
    found = shutil.which("uring")
    if found is not None and os.path.realpath(found) == os.path.realpath(sys.argv[0]):
        return "uring"
    if os.path.basename(sys.argv[0]) == "__main__.py":
        return shlex.join([sys.executable, "-m", "uring"])
    return shlex.quote(os.path.abspath(sys.argv[0]))


def run_cluster(
    make: Callable[[Any], Cluster], *, formed: Callable[[Cluster, float], None]
) -> None:
    """Run the cluster returned by ``make(reactor)`` until a signal arrives, then exit.

    ``formed`` is called when the cluster is ready, with the startup time in seconds.  The exit code
    is 0 after a signal, and 1 if the cluster failed to start or all of its nodes have exited.
    """

    async def session(reactor: Any) -> None:
        # Wait for the reactor to start, because a signal cannot stop it before then.
        await deferLater(reactor, 0)
        # Handle SIGINT like SIGTERM, even if the shell started us with SIGINT ignored.
        signal.signal(signal.SIGINT, signal.getsignal(signal.SIGTERM))
        cluster = make(reactor)
        try:
            await _run(cluster, formed)
        except CancelledError:
            pass
        except (PortTaken, NodeStopped, TimeoutError, UringError) as error:
            raise Stop(FAILED, str(error)) from None
        finally:
            click.echo("Stopping the nodes ...")
            await cluster.stop()

    in_reactor(session)


async def _run(cluster: Cluster, formed: Callable[[Cluster, float], None]) -> None:
    """Start the cluster and wait while it runs.  Raise NodeStopped once all nodes have exited."""
    began = time.monotonic()
    await cluster.start()
    await cluster.join()
    ended: Deferred[None] = Deferred()

    def on_exit(server: UringServer, code: int | None) -> None:
        how = "was killed" if code is None else f"stopped with exit code {code}"
        click.echo(f"Node {server.node_id} {how}.  Its output is in {server.log_file}.")
        if not any(each.running for each in cluster.servers) and not ended.called:
            ended.errback(NodeStopped("no node is left"))

    for server in cluster.servers:
        server.on_exit = on_exit
    with ExitStack() as context:
        try:
            addresses = [cluster.scheme + server.address for server in cluster.servers]
            access = Access(cluster.ca, cluster.token_file)
            context.enter_context(
                announced(addresses, cluster.directory, access, current_directory())
            )
        except OSError as error:
            click.echo(f'"uring" will not find this cluster by itself: {error}')
        if warning := shared_directory_warning(current_directory()):
            warn(warning)
        formed(cluster, time.monotonic() - began)
        await ended


def in_reactor(work: Callable[[Any], Awaitable[None]]) -> None:
    """Run ``work(reactor)``, and convert any exception into the matching exit code."""

    async def guarded(reactor: Any, ended: Deferred[None]) -> None:
        try:
            with errors_as_exits():
                await work(reactor)
        except click.ClickException as problem:
            problem.show()
            raise SystemExit(problem.exit_code) from None
        except CancelledError:
            raise SystemExit(exit_codes.INTERRUPTED) from None
        except BrokenPipeError:  # for example, the output was piped into "head"
            # Redirect stdout to /dev/null, or Python's flush at exit would fail too.
            os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
            raise SystemExit(1) from None  # the same exit code that click uses for a broken pipe
        finally:
            ended.callback(None)

    def start(reactor: Any) -> Deferred[None]:
        ended: Deferred[None] = Deferred()
        running = Deferred.fromCoroutine(guarded(reactor, ended))

        def interrupt() -> Deferred[None]:
            """Let the command clean up before the reactor stops."""
            for each in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
                # Ignore further signals, because the reactor cannot be stopped twice.
                signal.signal(each, signal.SIG_IGN)
            running.cancel()
            return ended

        reactor.addSystemEventTrigger("before", "shutdown", interrupt)
        # Stop on SIGHUP too, unless nohup has set it to be ignored.
        if signal.getsignal(signal.SIGHUP) == signal.SIG_DFL:
            signal.signal(signal.SIGHUP, reactor.sigTerm)
        return running

    react(start)
