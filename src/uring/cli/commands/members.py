"""The command ``uring members``."""

from __future__ import annotations

import click

from uring.cli import exit_codes
from uring.cli.exit_codes import Stop
from uring.cli.node_probe import probe_all
from uring.cli.output import show, show_json, show_table
from uring.cli.settings import Settings
from uring.cli.with_client import with_client, with_settings
from uring.client.sync import Client
from uring.core.diagnosis.cluster_view import Cluster, ClusterView, Outcome
from uring.utils.inputs.addresses import without_scheme

_node_id = click.argument("node_id", metavar="ID", type=click.IntRange(1, 2**63 - 1))


@click.group(invoke_without_command=True)
@click.pass_context
def members(context: click.Context) -> None:
    """Show or change the cluster's members."""
    if context.invoked_subcommand is None:
        context.invoke(list_)


@members.command("list")
@with_settings
def list_(settings: Settings) -> None:
    """List the members and show which are unreachable.

    You can query any node, even one that was removed or has no leader.
    """
    cluster = _cluster(settings)
    leader = cluster.leader
    status = cluster.results[0].status
    shown = [
        {
            "id": member.id,
            "address": member.address,
            "voter": member.is_voter,
            "leader": member is leader,
            "answers": member.answers,
            "cluster_version": member.latest.get("feature_level_supported"),
        }
        for member in cluster.members.values()
    ]
    if settings.json:
        show_json([{**each, "feature_level": each["cluster_version"]} for each in shown])
        return
    for each in shown:
        each["voter"] = "voter" if each["voter"] else "learner"
        each["leader"] = "leader" if each["leader"] else ""
    rows = [tuple(each.values()) for each in shown]
    show_table(rows, "id", "address", "vote", "role", "answers", "supports")
    # "feature_level" is the older name for the cluster version.  Read the status fields with that
    # name, because nodes of every release report them.
    if waits_for := status.get("feature_level_waits_for"):
        names = ", ".join(map(str, waits_for))
        click.echo(
            f"The cluster version stays {status['feature_level']} until {names} support "
            f"{status['feature_level_supported']}: upgrade them, or remove members that will not "
            "come back.",
            err=True,
        )


def _cluster(settings: Settings) -> Cluster:
    """Probe the endpoints and the members they report, and return the cluster.

    Raises Stop if no member of a cluster responds.
    """
    results = probe_all(settings, settings.nodes, depth=1, brief=True)
    clusters = ClusterView(results).named
    if clusters:
        return clusters[0]
    reasons = [f"{each.address}: {each.detail or 'it belongs to no cluster'}" for each in results]
    is_refused = any(each.outcome == Outcome.UNAUTHORIZED for each in results)
    raise Stop(exit_codes.FAILED if is_refused else exit_codes.UNAVAILABLE, "; ".join(reasons))


@members.command()
@_node_id
@click.argument("address", required=False)
@with_client
def add(client: Client, settings: Settings, node_id: int, address: str | None) -> None:
    """Add a node to the cluster.  You can omit ADDRESS if the node is already running."""
    client.add_member(node_id, address and without_scheme(address))
    show(settings, {"id": node_id})


@members.command()
@_node_id
@with_client
def promote(client: Client, settings: Settings, node_id: int) -> None:
    """Wait until a new member has caught up and become a voter.

    The leader promotes members automatically.  The exit code is 4 if --timeout expires first.
    """
    if not client.is_member(node_id):
        raise Stop(
            exit_codes.NOT_FOUND, f"node {node_id} is not a member; uring members add {node_id}"
        )
    client.add_member(node_id)
    show(settings, {"id": node_id, "voter": True})


@members.command()
@_node_id
@click.option("--force", is_flag=True, help="Proceed even if the cluster would lose its quorum.")
@with_client
def remove(client: Client, settings: Settings, node_id: int, force: bool) -> None:
    """Remove a member from the cluster."""
    client.remove_member(node_id, force)
    show(settings, {"id": node_id})


@members.command()
@_node_id
@with_client
def transfer(client: Client, settings: Settings, node_id: int) -> None:
    """Transfer leadership to the given member."""
    client.transfer(node_id)
    show(settings, {"leader": node_id})
