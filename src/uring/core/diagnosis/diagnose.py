"""Runs all checks on a :class:`ClusterView` and collects the findings."""

from collections.abc import Iterator, Mapping, Sequence
from statistics import median
from typing import Any

from uring.core.diagnosis.backups import check_backups
from uring.core.diagnosis.certificates import check_certificates
from uring.core.diagnosis.cluster_view import ClusterView, Outcome, ProbeResult, plain
from uring.core.diagnosis.diverged_logs import check_divergence, wrong_disk_without_token
from uring.core.diagnosis.etcd import check_etcd, check_etcd_without_token
from uring.core.diagnosis.findings import (
    RENEW,
    Finding,
    Kind,
    curl,
    ordered,
    port_taken,
    start_again,
)
from uring.core.diagnosis.job_findings import check_work
from uring.core.diagnosis.members import (
    check_member,
    check_quorum,
)
from uring.core.diagnosis.peer_authentication import check_peer_authentication
from uring.core.diagnosis.rejected_nodes import RefusedNodes
from uring.core.recipes.problems import ProcessProblems
from uring.errors import TlsRequired
from uring.utils.inputs.addresses import with_scheme

CLOCK_SECONDS = 2.0
"""Clock skew above this is reported, because it affects certificates, logs and due times."""
HERE = "this machine"
GAPS_SHOWN = 10

_CONNECTION_ERRORS = {
    "refused": (Outcome.REFUSED, "connection refused: nothing is listening there"),
    "unreachable": (Outcome.UNREACHABLE, "it cannot be reached"),
}
"""Maps the code of a peer connection problem to the equivalent probe outcome and detail."""


def diagnose(view: ClusterView) -> list[Finding]:
    """Return all findings, most urgent first."""
    refused = RefusedNodes(view)
    found: list[Finding | None] = [*_check_addresses(view), *refused.findings]
    found.append(_several_clusters(view, refused.misplaced))
    found += check_work(view.results)
    found += check_backups(view)
    found += check_certificates(view)
    found += check_etcd(view.results)
    for cluster in view.named:
        # Its missing quorum would suggest a recovery from the wrong disk.
        if (
            not cluster.has_quorum
            and {it.advertised for it in cluster.results} <= refused.misplaced
        ):
            continue
        found.append(check_peer_authentication(cluster))
        wiped = refused.wiped.get(cluster.id, set())
        diverged = check_divergence(cluster)
        found += diverged.values()
        # Skip the quorum check if Raft logs have diverged.  That check recommends recovering from
        # the node with the longest log, which could then be the node with the wrong disk.
        if not diverged:
            found.append(check_quorum(cluster, wiped))
        for member in cluster.members.values():
            if member.id not in wiped and (member.answer or member).address not in diverged:
                found += check_member(view, cluster, member)
    found += _check_clocks(view)
    return ordered(filter(None, [*found, *_not_checked(view, any(found))]))


def _not_checked(view: ClusterView, has_findings: bool) -> Iterator[Finding]:
    """Yield a finding if a check could not run, or left something out."""
    # If a node serves no reads at all, another finding says why, and this one would add nothing.
    results = [each for each in view.results if not (each.read_error and has_findings)]
    gaps = list(dict.fromkeys(gap for each in results for gap in each.unchecked))
    if not gaps:
        return
    evidence = [f"{subject}: {reason}" for subject, reason in gaps[:GAPS_SHOWN]]
    if len(gaps) > GAPS_SHOWN:
        evidence.append(f"and {len(gaps) - GAPS_SHOWN} more")
    advice = f"uring --token-file FILE -e {results[0].address} doctor"
    yield Finding(
        Kind.NOT_CHECKED,
        "jobs",
        "some could not be checked, so their problems are not reported",
        evidence,
        [f"{advice}  # a full report needs a read token without prefixes"],
    )


def diagnose_from_node(
    status: Mapping[str, Any],
    nodes: Sequence[Mapping[str, Any]],
    scheme: str = "",
    processes: tuple[ProcessProblems, ...] = (),
    unchecked: tuple[tuple[str, str], ...] = (),
) -> list[Finding]:
    """Return the findings that one node can derive from its own GET /status and GET /cluster.

    ``scheme`` is "https://" if clients connect to the node with TLS.  ``processes`` holds the
    problems that client processes report, and ``unchecked`` what could not be read of them.  This
    function does not block.
    """
    own = next((node for node in nodes if node.get("id") == status.get("id")), {})
    # A non-member that has applied no log entries is still being added, so don't report it as
    # removed.
    has_state = status.get("applied_index", 0) > 0
    if status.get("role") == "NonMember" and status.get("cluster") and has_state:
        return [_removed(status, str(own.get("address", "")), scheme)]
    result = ProbeResult(
        with_scheme(scheme + str(own.get("address", "")), has_credentials=False),
        named=True,
        status=status,
        nodes=tuple(nodes),
        clock=(0.0, 0.0),
        read_error=str(status.get("unavailable") or ""),
        processes=processes,
        unchecked=unchecked,
    )
    results = [result]
    for problem in result.problems:
        if problem.code in _CONNECTION_ERRORS:
            outcome, detail = _CONNECTION_ERRORS[problem.code]
            results.append(ProbeResult(problem.address, False, outcome, detail))
    return diagnose(ClusterView(results, by_node=True))


def _removed(status: Mapping[str, Any], address: str, scheme: str) -> Finding:
    """Return the finding for a node that was removed from its cluster.

    No other checks run on such a node, because its view of the members is out of date.
    """
    node_id = status["id"]
    members = ",".join(with_scheme(scheme + each, has_credentials=False) for each in status["ask"])
    purpose = "only if it should rejoin; otherwise stop it"
    return Finding(
        Kind.NOT_A_MEMBER,
        f"node {node_id} ({address})",
        f"it was removed from cluster {status['cluster'][:8]}",
        next=[f"uring -e {members} members add {node_id} {address}  # {purpose}"],
    )


def _check_addresses(view: ClusterView) -> Iterator[Finding]:
    """Yield findings about the probed addresses that did not respond normally."""
    closed = [each for each in view.results if each.outcome == Outcome.UNAUTHORIZED]
    if closed:
        yield Finding(
            Kind.UNAUTHORIZED,
            ", ".join(plain(result.address) for result in closed),
            "a token with read access is required to see more",
            [f"{plain(result.address)}: {result.detail}" for result in closed],
            [f"uring --token-file FILE -e {','.join(each.address for each in closed)} doctor"],
        )
    for result in view.results:
        where = plain(result.address)
        if result.outcome == Outcome.FOREIGN:
            yield port_taken(where, view.process(where), result.detail)
        elif result.outcome == Outcome.UNAUTHORIZED:
            yield from _without_token(result)
        elif result.outcome == Outcome.FULL:
            clients = f"ss -Htn 'sport = :{where.rpartition(':')[2]}'  # run there to list clients"
            text, _, advice = result.detail.partition("; ")
            yield Finding(Kind.CONNECTION_LIMIT, where, text, next=[clients, advice])
        elif result.code == "certificate_expired":
            if result.named or not _reports_certificates(view, result):
                advice = "copy the new node.pem to the node, which reads it without a restart"
                yield Finding(Kind.CERTIFICATE, where, result.detail, next=[RENEW, advice])
        elif result.outcome == Outcome.TLS and result.named:
            yield Finding(Kind.TLS, where, result.detail, next=[_tls_advice(result)])
        elif not result.answered and result.named:
            yield from _unanswered(view, result)


def _reports_certificates(view: ClusterView, result: ProbeResult) -> bool:
    member = view.member_at(result)
    return member is not None and bool(member.latest.get("certificates"))


def _unanswered(view: ClusterView, result: ProbeResult) -> Iterator[Finding]:
    """Report an address that did not respond.

    If the address belongs to a member that is down, the member checks report it instead.
    """
    where = plain(result.address)
    process = view.process(where)
    member = view.member_at(result)
    if process is not None and process.pid and not process.is_node:
        yield port_taken(where, process, result.detail)
    elif member is None or member.is_alive:
        evidence = [result.detail, f"{process.name} listens there" if process else ""]
        advice = ["uring doctor --config FILE  # on that machine; or pass the node's options"]
        if member is not None:
            evidence.append(f"the other members can reach node {member.id} there")
            advice = [f"{curl(result, where, 'livez')}  # check firewalls, tunnels and DNS"]
        elif process is not None and process.is_stopped:
            advice = [f"kill -CONT {process.pid}"]
        elif view.clusters and all(m.is_alive for c in view.clusters for m in c.members.values()):
            evidence.append("no member has this address, and all members are running")
            advice = [
                f"if its node was removed, take {where} out of the endpoints: in config.toml, "
                "URING_ENDPOINTS or --endpoint",
                "if its node is new, start it, and run uring doctor again",
            ]
        elif result.outcome == Outcome.REFUSED:
            advice.insert(0, start_again({}))
        yield Finding(Kind.UNREACHABLE, where, f"no response from {where}", evidence, advice)


def _without_token(result: ProbeResult) -> Iterator[Finding]:
    """Diagnose a node from the failed checks of GET /readyz, which needs no token."""
    where = plain(result.address)
    failed = {line.partition(" ")[0]: line for line in result.checks}
    if any("etcd" in line for line in result.checks):
        yield from check_etcd_without_token(failed)
        return
    faults = failed.get("faults", "")  # such as "faults failed: disk, space: a write takes ..."
    codes = faults.split(": ")[1].split(", ") if faults else []
    if "diverged" in codes:
        yield wrong_disk_without_token(result, faults)
    elif "leader" in failed:
        yield Finding(
            Kind.NO_QUORUM,
            f"cluster {result.cluster[:8]}" if result.cluster else where,
            "no leader is known; a token is required to see which voters are missing",
            [f"{where}: {failed['leader']}"],
            [f"uring --token-file FILE -e {result.address} doctor"],
        )
    if "disk" in failed:
        evidence = [failed["disk"]]
        yield Finding(Kind.DISK_FULL, where, "its disk is nearly full", evidence, ["df -h"])
    if "disk" in codes:
        yield Finding(Kind.SLOW_DISK, where, "its disk hangs", [faults], ["iostat -x 1"])


def _tls_advice(result: ProbeResult) -> str:
    """Return the command to suggest for a TLS error, based on the error's code."""
    where = plain(result.address)
    if result.code == TlsRequired.code:
        return f"uring -e https://{where} --ca FILE doctor"
    if result.code == "tls_not_spoken":
        return f"uring -e http://{where} doctor  # this sends any token unencrypted"
    if result.code == "certificate_not_valid_yet":
        return "timedatectl status  # here, and on the machine that has issued the certificate"
    if result.code == "own_certificate_expired":
        return f"{RENEW}; it is your own certificate that has expired"
    if result.code == "certificate_refused":
        return f"uring -e https://{where} --ca FILE --cert FILE --key FILE doctor"
    if result.code == "wrong_certificate":
        shown = "openssl x509 -noout -ext subjectAltName"
        return f"openssl s_client -connect {where} </dev/null | {shown}"
    return f"uring -e https://{where} --ca FILE doctor  # the authority that signed its certificate"


def _several_clusters(view: ClusterView, misplaced: set[str]) -> Finding | None:
    """Return a finding if the operator's endpoints belong to more than one cluster.

    The ``misplaced`` addresses are ignored, because they already have their own finding.
    """
    belongs: dict[str, list[str]] = {}
    for result in view.results:
        if result.named and result.cluster and plain(result.address) not in misplaced:
            belongs.setdefault(result.cluster, []).append(result.address)
    if len(belongs) < 2:
        return None
    groups = sorted(belongs.items(), key=lambda each: (-len(each[1]), each[0]))
    return Finding(
        Kind.WRONG_CLUSTER,
        "the endpoints",
        f"they belong to {len(groups)} different clusters",
        [f"cluster {key}: {', '.join(map(plain, each))}" for key, each in groups],
        [
            f"export URING_ENDPOINTS={','.join(each)}  # for cluster {key[:8]} alone"
            for key, each in groups
        ],
    )


def clocks(view: ClusterView) -> dict[str, tuple[float, float]]:
    """Return each wall clock's offset from this machine's, and the margin of error, in seconds.

    For a member that was not probed, the offset is estimated from other nodes' reports.
    """
    # Add this machine's clock as the reference.  If a node runs this check, its clock is already
    # among the results below.
    found = {} if view.by_node else {HERE: (0.0, 0.0)}
    for result in view.results:
        if result.clock is not None:
            found[f"node {result.id} ({result.own.get('address', '?')})"] = result.clock
    members = [member for cluster in view.clusters for member in cluster.members.values()]
    for member, report in [(each, report) for each in members for report in each.reports]:
        wall = float(report.entry.get("wall_time") or 0.0)
        observer = report.by.clock
        if member.name not in found and wall and observer is not None and report.is_fresh:
            apart = wall + report.age - float(report.by.own.get("wall_time") or 0.0)
            found[member.name] = observer[0] + apart, observer[1] + 1.0
    return found


def _check_clocks(view: ClusterView) -> Iterator[Finding]:
    found = clocks(view)
    # Compare each clock with the median.  With only two clocks, the median cannot show which one is
    # wrong, so trust this machine's clock and report the other one.
    middle = 0.0 if len(found) == 2 else median([offset for offset, _ in found.values()])
    for name, (offset, uncertainty) in found.items():
        ahead = offset - middle
        if abs(ahead) - uncertainty > CLOCK_SECONDS:
            yield Finding(
                Kind.CLOCK,
                name,
                f"its wall clock is {abs(ahead):.1f} s {'ahead' if ahead > 0 else 'behind'}",
                [f"{other}: {apart - middle:+.1f} s" for other, (apart, _) in found.items()],
                ("timedatectl status", "timedatectl set-ntp true  # or: chronyc makestep"),
            )
