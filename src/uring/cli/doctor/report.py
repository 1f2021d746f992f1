"""Prints the results of ``uring doctor``, as text or JSON."""

import shlex
from statistics import median_high
from typing import Any

import click
from attrs import evolve
from click.core import ParameterSource

from uring.cli.manual import reading_hint
from uring.cli.output import fields, one_line, show_json, show_table
from uring.cli.settings import Settings
from uring.core.diagnosis.backups import missing_backup_notices
from uring.core.diagnosis.capacity import daily_backup_notices
from uring.core.diagnosis.cluster_view import NEVER, Cluster, ClusterView, MemberView, plain
from uring.core.diagnosis.diagnose import clocks
from uring.core.diagnosis.findings import Finding
from uring.core.diagnosis.job_findings import work_notices
from uring.core.diagnosis.members import unreached_notices

GIB = 2**30
_CONNECTING = {
    "endpoints": "-e",
    "ca": "--ca",
    "cert_file": "--cert",
    "key_file": "--key",
    "token_file": "--token-file",
}
"""Maps each connection-related Settings field to its command line option."""
_WITHOUT_CLUSTER = ("uring init ", "uring restore ", "uring doctor --")


def show_diagnosis(settings: Settings, view: ClusterView, findings: list[Finding]) -> None:
    """Print the state of all clusters and nodes, and the findings."""

    def runnable(finding: Finding) -> Finding:
        return evolve(finding, next=[_with_options(settings, each) for each in finding.next])

    findings = list(map(runnable, findings))
    found = [
        *unreached_notices(view),
        *missing_backup_notices(view),
        *daily_backup_notices(view),
        *work_notices(view.results),
    ]
    notices = list(map(runnable, found))
    if not settings.json:
        _show_text(view, findings, notices)
        return
    show_json(
        {
            "healthy": not findings,
            "findings": [each.json() for each in findings],
            "notices": [each.json() for each in notices],
            "clusters": [_cluster(each) for each in view.clusters],
            "endpoints": [
                {
                    **fields(each, "address", "named", "outcome", "detail"),
                    "id": each.id or None,
                    "cluster": each.cluster or None,
                }
                for each in view.results
            ],
        }
    )


def _with_options(settings: Settings, advice: str) -> str:
    """Add the connection options that ``uring doctor`` was given to a suggested command.

    The user can then run the suggestion unchanged.
    """
    if not advice.startswith("uring ") or advice.startswith(_WITHOUT_CLUSTER):
        return advice
    words = advice.partition("  #")[0].split()
    options = []
    for name, option in _CONNECTING.items():
        source = settings.sources.get(name)
        if source and source.kind is ParameterSource.COMMANDLINE and option not in words:
            value = getattr(settings, name)
            options += [option, value if isinstance(value, str) else ",".join(value)]
    return shlex.join(["uring", *options]) + advice.removeprefix("uring")


def _cluster(cluster: Cluster) -> dict[str, Any]:
    leader = cluster.leader
    return {
        "id": cluster.id,
        "leader": leader.id if leader is not None else None,
        "commit_index": cluster.commit,
        "members": [
            {
                **fields(member, "id", "address"),
                "voter": member.is_voter,
                "alive": member.is_alive,
                "applied_index": member.latest.get("applied_index"),
            }
            for member in cluster.members.values()
        ],
    }


def _show_text(view: ClusterView, findings: list[Finding], notices: list[Finding]) -> None:
    ahead = clocks(view)
    for cluster in view.clusters:
        # A cluster that stores its data in etcd has no members to list.
        if any(each.status.get("engine") for each in cluster.results):
            click.echo(f"cluster {cluster.id}: the data is in etcd\n")
            continue
        members = len(cluster.members)
        leader = cluster.leader
        leads = f"node {leader.id} leads" if leader is not None else "no leader"
        click.echo(f"cluster {cluster.id}: {members} member{'s' * (members != 1)}, {leads}")
        show_table(
            [_row(cluster, each, ahead.get(each.name)) for each in cluster.members.values()],
            *("id", "address", "role", "applied", "behind", "heard", "clock", "free", "sync"),
        )
        click.echo()
    others = [
        each
        for each in view.results
        if not (each.answered and each.cluster) and (each.named or each.answered)
    ]
    for result in others:
        state = f"node {result.id}, not in a cluster" if result.answered else result.detail
        click.echo(f"{plain(result.address)}: {state}")
    if others:
        click.echo()
    for finding in (*findings, *notices):
        click.secho(f"{finding.kind}: {one_line(finding.subject)}", bold=True)
        click.echo(f"  {one_line(finding.text)}")
        for line in finding.evidence:
            click.echo(f"    {one_line(line)}")
        for line in finding.next:
            click.echo(f"  next: {one_line(line)}")
            if hint := reading_hint(line):
                click.echo(f"        {hint}")
        click.echo()
    count = len(findings)
    click.echo(f"{count} finding{'s' * (count != 1)}" if findings else "healthy")


def _row(
    cluster: Cluster, member: MemberView, clock: tuple[float, float] | None
) -> tuple[Any, ...]:
    entry = member.latest
    applied = entry.get("applied_index")
    free = entry.get("disk_free", -1)
    writes_ms = member.answer.writes_ms if member.answer is not None else ()
    return (
        member.id,
        member.address,
        entry.get("role", "?") if member.is_alive else "down",
        applied,
        max(0, cluster.commit - applied) if applied is not None else None,
        f"{member.age:.0f} s ago" if member.age < NEVER else None,
        f"{clock[0]:+.1f} s" if clock is not None else None,
        f"{free / GIB:.1f} GiB" if free >= 0 else None,
        f"{median_high(writes_ms):.1f} ms" if writes_ms else None,
    )
