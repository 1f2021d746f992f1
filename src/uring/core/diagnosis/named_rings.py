"""Findings about named rings, based on the response of GET /rings."""

from collections.abc import Iterator, Mapping
from typing import Any

from uring.core.diagnosis.findings import Finding, Kind
from uring.core.diagnosis.ring_backups import backup_notices, check_backups
from uring.core.diagnosis.ring_orders import check_orders, describe_ranges, order_notices
from uring.core.recipes.partitions import count_in
from uring.core.recipes.problems import ring_worker_subject
from uring.core.recipes.rings.advice import FROM_ANOTHER_RING, load_command, ring_command

_RESTORE = "restore its data from a backup, and start it under the same name"


def check_named_ring(ring: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield a ring's findings."""
    subject = f"ring {ring['name']!r}"
    if ring.get("error"):
        advice = (
            "upgrade all nodes; if the keys are damaged, restore a backup: uring restore --help"
        )
        yield Finding(Kind.NOT_CHECKED, subject, ring["error"], next=[advice])
    if ring["suspended"]:
        yield _suspended(ring)
    yield from _check_foreign_directories(ring)
    yield from _check_workers(ring)
    yield from check_orders(ring)
    yield from _check_handoffs(ring)
    yield from _check_kept_copies(ring)
    yield from check_backups(ring)
    if ring["unchecked"] and ring["pending"]:
        yield Finding(
            Kind.NOT_CHECKED,
            subject,
            "its handoffs may be stuck, but not all of its workers' reports could be read",
            [ring["unchecked"]],
            ["uring --token-file FILE doctor  # a full report needs a read token without prefixes"],
        )


def ring_notices(ring: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield advice that does not make the cluster unhealthy."""
    yield from order_notices(ring)
    yield from backup_notices(ring)
    # A ring that nobody has joined yet takes the format of its first worker.
    if ring["format"] == 1 and ring["hold"] and ring["workers"]:
        yield Finding(
            Kind.NOTICE,
            f"ring {ring['name']!r}",
            "it is not upgraded, so a restore or an outdated disk can still make it lose data",
            next=[f"{ring_command('upgrade', ring['name'])}  # after upgrading nodes and workers"],
        )


def _check_foreign_directories(ring: Mapping[str, Any]) -> Iterator[Finding]:
    for each in ring.get("foreign", ()):
        arguments = ring["name"], each["worker"], each["id"]
        accept = f"{ring_command('accept', *arguments)}  # only if this cluster replaces that one"
        yield Finding(
            Kind.FOREIGN_WORKER,
            ring_worker_subject(ring["name"], each["worker"]),
            f"was refused, because its directory comes from another cluster, at {each['endpoint']}",
            ["if this cluster replaces that one, the ring is serving without the worker's data"],
            [
                "start it with that cluster's endpoints, or with its own data and directory",
                f"{ring_command('dismiss', *arguments)}  # ends this report",
                "it is accepted, so it joins if you start it here" if each["accepted"] else accept,
            ],
        )


def _check_workers(ring: Mapping[str, Any]) -> Iterator[Finding]:
    for worker in ring["workers"]:
        subject = f"worker {worker['name']!r} of the ring {ring['name']!r}"
        load = load_command(ring["name"], worker["name"])
        restart = [  # the log and the dashboard show only three steps
            "start it again",
            f"{load}  # if its disk is lost.  Without backup=, {_RESTORE}",
            f"{_abandon(ring, worker)}  # only if its data is lost, and has no backup",
        ]
        if worker["missing"]:
            yield Finding(
                Kind.UNSERVED,
                subject,
                f"{worker['missing']} of its vnodes are not served: its directory knows no "
                "current copy of their data, as on an old disk",
                next=[
                    "start it with its current disk",
                    f"if that disk is lost, stop the worker, and run: {load}"
                    if worker.get("backup")
                    else "if that disk is lost, restore the newest backup of its data",
                    f"{_force(ring)}  # only if that disk is lost",
                ],
            )
        elif not worker["alive"] and worker["vnodes"]:
            text = f"its {worker['vnodes']} vnodes are not served: their process has exited"
            yield Finding(Kind.UNSERVED, subject, text, next=restart)
        elif not worker["alive"] and worker["target"] and ring["pending"]:
            text = "vnodes cannot move to it, because its process has exited"
            advice = ["start it again", ring_command("remove", ring["name"], worker["name"])]
            yield Finding(Kind.NO_PROGRESS, subject, text, next=advice)


def _check_handoffs(ring: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield a finding for each running worker that is stuck.  Dead ones have their own findings."""
    running = {each["name"] for each in ring["workers"] if each["alive"]}
    texts: dict[str, list[str]] = {}
    explained = {(each["worker"], each["cause"]) for each in ring["orders"]}
    for each in ring["stuck"]:
        if each["worker"] in running and (each["worker"], each["text"]) not in explained:
            texts.setdefault(each["worker"], []).append(each["text"])
    advice = [
        f"{ring_command('show', ring['name'])}  # shows what still has to move",
        f"{ring_command('wait', ring['name'])}  # after you fix the cause; the worker retries",
        "if a storage method or a serving block hangs, restart the worker in which it runs",
    ]
    for worker, (text, *others) in texts.items():
        subject = ring_worker_subject(ring["name"], worker)
        yield Finding(Kind.NO_PROGRESS, subject, text, others, advice)


def _check_kept_copies(ring: Mapping[str, Any]) -> Iterator[Finding]:
    for worker in ring["workers"]:
        if not (kept := worker["kept"]):
            continue
        name = worker["name"]
        count = count_in(kept)
        prefer = ring_command("recover", ring["name"], "--force", "--prefer", name)
        advice = [
            f"{ring_command('discard', ring['name'], name)}  # after you save what you need",
            f"{prefer}  # only to serve these copies instead; the worker must be running",
        ]
        if ring["suspended"]:
            advice.insert(0, "recover the ring first, which may serve these copies")
        yield Finding(
            Kind.KEPT_COPIES,
            ring_worker_subject(ring["name"], name),
            f"keeps {count} {'copy' if count == 1 else 'copies'} that it does not serve, and that "
            "may have writes which no other copy has",
            [
                describe_ranges(kept),
                "" if worker["alive"] else "it is not running",
                "" if worker["weight"] else "it stays listed until these copies are discarded",
            ],
            advice,
        )


def _suspended(ring: Mapping[str, Any]) -> Finding:
    cause = ring.get("cause") or (
        "the cluster was restored or replaced, and does not know which worker has their data"
    )
    disputed = ring["disputed"]
    return Finding(
        Kind.UNSERVED,
        f"ring {ring['name']!r}",
        f"{ring['suspended']} of {ring['size']} vnodes are suspended: {cause}",
        [f"{disputed} of them are disputed, so only --force resumes them" if disputed else ""],
        list(_recovery_advice(ring, disputed)),
    )


def _recovery_advice(ring: Mapping[str, Any], disputed: int) -> Iterator[str]:
    absent = [each for each in ring["workers"] if not each["alive"]]
    dry_run = (
        f"{ring_command('recover', ring['name'], '--dry-run')}  # shows what --force would choose"
    )
    if (ring.get("cause") or "").endswith(FROM_ANOTHER_RING):
        yield (
            "if that worker has another cluster's disk, first stop it, and start it with its own "
            "data and directory.  Then prefer a worker that has this cluster's data"
        )
    if disputed < ring["suspended"]:
        yield ring_command("recover", ring["name"])
    if absent and len(absent) == len(ring["workers"]):
        everything = ring_command("recover", ring["name"], "--from", "BACKUP", "--everything")
        yield f"{everything}  # only if all workers' disks are lost, and they had backup="
    for each in absent:
        start = f"start the worker {each['name']!r}"
        # A forced recovery chooses among the copies of the running workers.
        step = f"{start} first" if disputed else f"if that leaves vnodes suspended, {start}"
        load = load_command(ring["name"], each["name"])
        # Only running workers report their backup, so the ring may have one that nobody knows of.
        yield (
            f"{step}, or if its disk is lost, run: {load}  # without backup=, restore its data, "
            f"or give it up: {_abandon(ring, each)}"
        )
    if disputed:
        yield dry_run
        yield f"{_force(ring)}  # keeps the losing copies; add --prefer WORKER to choose"
    elif not absent:
        yield dry_run
        yield f"{_force(ring)}  # only if that leaves vnodes suspended; this can give up writes"


def _force(ring: Mapping[str, Any]) -> str:
    return ring_command("recover", ring["name"], "--force")


def _abandon(ring: Mapping[str, Any], worker: Mapping[str, Any]) -> str:
    return ring_command("abandon", ring["name"], worker["name"])
