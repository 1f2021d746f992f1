"""Findings about the etcd cluster that stores the data when uring runs with ``--engine``."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from uring.core.diagnosis.cluster_view import ProbeResult, plain
from uring.core.diagnosis.findings import Finding, Kind

SUBJECT = "etcd"
_MAKE_ROOM = (
    "etcdctl compact REVISION  # `etcdctl endpoint status -w fields` shows the current one",
    "etcdctl defrag --cluster",
    "etcdctl alarm disarm",
    "start etcd with --auto-compaction-retention=5m, or with a higher --quota-backend-bytes",
)


def check_etcd(results: Sequence[ProbeResult]) -> Iterator[Finding]:
    """Yield findings about etcd, based on the status of each uring process that uses it."""
    for result in results:
        if result.status.get("engine") == "etcd":
            yield from _check_status(result.status, plain(result.address) or "this process")


def check_etcd_without_token(failed: Mapping[str, str]) -> Iterator[Finding]:
    """Yield findings about etcd.  ``failed`` has the failed checks of GET /readyz, by name."""
    if "disk" in failed:
        yield _no_space(failed["disk"].partition(": ")[2])
    if "alarms" in failed:
        yield _alarm(failed["alarms"].partition(": ")[2])
    if "faults" in failed:
        yield _no_leader(())
    elif "caught-up" in failed:
        yield _cannot_serve("a process", failed["caught-up"].partition(": ")[2])


def _check_status(status: Mapping[str, Any], process: str) -> Iterator[Finding]:
    faults = dict(zip(status.get("fault_codes", ()), status.get("faults", ()), strict=False))
    members = status["etcd_members"]
    silent = [each for each in members if each["problem"]]
    if "space" in faults:
        yield _no_space(
            faults["space"], [_size(each) for each in members if each["database_bytes"]]
        )
    if "alarm" in faults:
        yield _alarm(faults["alarm"])
    if "leader" in faults:
        yield _no_leader(
            [f"{each['endpoint']}: {each['problem'] or 'answers'}" for each in members]
        )
    elif status.get("unavailable"):
        yield _cannot_serve(process, status["unavailable"])
    else:
        for each in silent:
            yield Finding(
                Kind.MEMBER_DOWN,
                f"etcd at {plain(each['endpoint'])}",
                "it does not answer, but other members do",
                [each["problem"]],
                ["etcdctl member list  # if it was replaced, update the address of --engine"],
            )


def _size(member: Mapping[str, Any]) -> str:
    size, used, quota = (member[f"{each}_bytes"] / 2**20 for each in ("database", "used", "quota"))
    limit = f", quota {quota:.1f} MiB" if quota else ""
    return f"{plain(member['endpoint'])}: {size:.1f} MiB, of which {used:.1f} are in use{limit}"


def _no_space(text: str, sizes: Sequence[str] = ()) -> Finding:
    return Finding(Kind.DISK_FULL, SUBJECT, text, sizes, _MAKE_ROOM)


def _alarm(text: str) -> Finding:
    advice = ("etcdctl alarm list", "etcdctl alarm disarm  # after replacing the damaged member")
    return Finding(Kind.ALARM, SUBJECT, text, next=advice)


def _no_leader(evidence: Sequence[str]) -> Finding:
    advice = ["etcdctl endpoint status  # a majority of the members must reach each other"]
    return Finding(Kind.NO_LEADER, SUBJECT, "etcd has no leader", evidence, advice)


def _cannot_serve(process: str, reason: str) -> Finding:
    advice = ["etcdctl endpoint health  # there, with the endpoints and files of --engine"]
    return Finding(Kind.UNREACHABLE, SUBJECT, f"{process} cannot use etcd", [reason], advice)
