import time
from typing import TYPE_CHECKING

import click

from uring.cli import exit_codes
from uring.cli.doctor.report import show_diagnosis
from uring.cli.doctor.service_node import refusals_of_service
from uring.cli.exit_codes import Stop
from uring.cli.node_probe import is_address, probe_again, probe_all, probe_jobs
from uring.cli.parameter_types import UserPath
from uring.cli.settings import Settings
from uring.cli.with_client import with_settings
from uring.core.diagnosis.cluster_view import ClusterView
from uring.core.diagnosis.diagnose import diagnose
from uring.core.diagnosis.findings import Finding, ordered
from uring.core.diagnosis.processes import Process, find_listener, is_here
from uring.utils.inputs.addresses import with_scheme
from uring.utils.runtime.endpoints import host_and_port

if TYPE_CHECKING:
    from uring.cli.doctor.local_node import LocalNode

AGAIN_SECONDS = 1.5
"""The delay between rounds of probes.

It exceeds one second, because members report their state once a second.
"""
PROBES_MAX = 3
DEPTH_MAX = 2
"""How many rounds of discovery to run.  Each round probes the new addresses that nodes reported."""


@click.command(
    context_settings={"allow_interspersed_args": False, "ignore_unknown_options": True},
    epilog="Exit code 8 if anything is wrong, 0 if all is well.",
)
@click.option(
    "--config", "-c", type=UserPath(exists=True, dir_okay=False), help="A node's TOML file."
)
@click.option(
    "--data-dir", "-d", type=UserPath(), help="The node's data directory, if --config omits it."
)
@click.argument("words", nargs=-1, type=click.UNPROCESSED, metavar="[-- NODE-OPTIONS...]")
@with_settings
def doctor(
    settings: Settings, config: str | None, data_dir: str | None, words: tuple[str, ...]
) -> None:
    """Diagnose the cluster's problems and suggest commands to fix them.

    The command queries every endpoint and all known members.  To also check a local node's port,
    disk and files (even while it is down), pass the node's --config file or its command line:
    "uring doctor twist uring -e HOST:PORT -i 2".
    """
    if data_dir and not (words or config):
        raise click.UsageError(
            "--data-dir does not reveal the node's ID and address; pass the node's other options "
            "too, as in: uring doctor twist uring -e HOST:PORT -i ID -d DIR"
        )
    given = [*words]
    given += ["--config", config] if config else []
    given += ["--data-dir", data_dir] if data_dir else []
    node = _local_node(given) if given else None
    try:
        named = list(settings.nodes if settings.endpoints or node is None else ())
    except Stop:
        if settings.endpoints or not (refusals := list(refusals_of_service())):
            raise
        show_diagnosis(settings, ClusterView([]), refusals)
        raise Stop(exit_codes.FINDINGS) from None
    named += [_reach(settings, each) for each in node.endpoints] if node is not None else []
    view, findings = examine(settings, named, node)
    if not (settings.endpoints or node or view.clusters):
        # "uring up" keeps the node's port open until its command has stopped.
        findings = list(refusals_of_service()) or findings
    show_diagnosis(settings, view, findings)
    if findings:
        raise Stop(exit_codes.FINDINGS)


def _local_node(words: list[str]) -> LocalNode:
    # Imported here, because it loads Twisted and the storage code, which double the start-up time.
    from uring.cli.doctor.local_node import LocalNode, parse_command

    try:
        return LocalNode(parse_command(words))
    except ValueError as problem:
        raise Stop(exit_codes.BAD_USE, str(problem)) from None


def _reach(settings: Settings, address: str) -> str:
    """Add a scheme to an address from a node's options, which lacks one if the node has no TLS.

    Those options are no consent to send a token unencrypted, but an endpoint with http:// is.
    """
    sends_token = settings.has_token and not settings.withholds_token([address])
    return with_scheme(address, sends_token and not settings.allows_plain)


def examine(
    settings: Settings, named: list[str], local: LocalNode | None = None
) -> tuple[ClusterView, list[Finding]]:
    """Probe the addresses in ``named``, and return the clusters' state and the problems found."""
    results = probe_all(settings, dict.fromkeys(named), DEPTH_MAX)
    view = ClusterView(results, process=_listener_of)
    for _ in range(PROBES_MAX - 1):
        if is_clear(view):
            break
        time.sleep(AGAIN_SECONDS)
        earlier = ClusterView(view.results)
        view = ClusterView(
            probe_again(settings, view.results), earlier=earlier, process=view.process
        )
    view = ClusterView(
        probe_jobs(settings, view.results), earlier=view.earlier, process=view.process
    )
    found = diagnose(view)
    if local is not None:
        found = local.examine(view, found)
    return view, ordered(found)


def _listener_of(address: str) -> Process | None:
    """Return the process that is listening on ``address``, if the address is on this machine."""
    host, port = host_and_port(address) if is_address(address) else ("", 0)
    return find_listener(host, port) if host and is_here(host) else None


def is_clear(view: ClusterView) -> bool:
    """Return whether probing can stop: either every cluster is healthy, or no node responds."""
    return not view.without_cluster and all(
        cluster.serves
        and all(result.read_error == "" for result in cluster.results)
        and len(cluster.connected_voters()) >= cluster.quorum
        and all(
            each.is_alive and each.applied >= cluster.commit for each in cluster.members.values()
        )
        for cluster in view.clusters
    )
