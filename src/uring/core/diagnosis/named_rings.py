"""Findings about named rings, based on the response of GET /rings."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from uring.core.diagnosis.findings import Finding, Kind
from uring.core.recipes.problems import ring_worker_subject
from uring.core.recipes.rings import ring_command


def check_named_ring(ring: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield a ring's findings.  Nodes of 0.9.0 omit the fields that are read with ``get``."""
    subject = f"ring {ring['name']!r}"
    if ring.get("error"):
        advice = (
            "upgrade all nodes; if the keys are damaged, restore a backup: uring restore --help"
        )
        yield Finding(Kind.NOT_CHECKED, subject, ring["error"], next=[advice])
    if ring["suspended"]:
        yield _suspended(ring)
    yield from _check_workers(ring)
    yield from _check_handoffs(ring)
    if ring.get("unchecked") and ring["pending"]:
        yield Finding(
            Kind.NOT_CHECKED,
            subject,
            "its handoffs may be stuck, but not all of its workers' reports could be read",
            [ring["unchecked"]],
            ["uring --token-file FILE doctor  # a full report needs a read token without prefixes"],
        )


def _check_workers(ring: Mapping[str, Any]) -> Iterator[Finding]:
    for worker in ring["workers"]:
        subject = f"worker {worker['name']!r} of the ring {ring['name']!r}"
        restart = ["start it again", f"{_abandon(ring, worker)}  # only if its data is lost"]
        if worker["missing"]:
            yield Finding(
                Kind.UNSERVED,
                subject,
                f"{worker['missing']} of its vnodes are not served: its disk is an old copy, and "
                "lacks their data",
                next=[
                    "start it with its current disk",
                    f"{_force(ring)}  # only if that disk is lost",
                ],
            )
        elif not worker["alive"] and worker["vnodes"]:
            text = f"its {worker['vnodes']} vnodes are not served: their process has exited"
            yield Finding(Kind.UNSERVED, subject, text, next=restart)
        elif not worker["alive"] and worker.get("target", worker["weight"]) and ring["pending"]:
            text = "vnodes cannot move to it, because its process has exited"
            advice = ["start it again", ring_command("remove", ring["name"], worker["name"])]
            yield Finding(Kind.NO_PROGRESS, subject, text, next=advice)


def _check_handoffs(ring: Mapping[str, Any]) -> Iterator[Finding]:
    """Yield a finding for each running worker that is stuck.  Dead ones have their own findings."""
    running = {each["name"] for each in ring["workers"] if each["alive"]}
    texts: dict[str, list[str]] = {}
    for each in ring.get("stuck", ()):
        if each["worker"] in running:
            texts.setdefault(each["worker"], []).append(each["text"])
    advice = [
        f"{ring_command('show', ring['name'])}  # shows what still has to move",
        f"{ring_command('wait', ring['name'])}  # after you fix the cause; the worker retries",
        "if a storage method or a serving block hangs, restart the worker in which it runs",
    ]
    for worker, (text, *others) in texts.items():
        subject = ring_worker_subject(ring["name"], worker)
        yield Finding(Kind.NO_PROGRESS, subject, text, others, advice)


def _suspended(ring: Mapping[str, Any]) -> Finding:
    absent = [each for each in ring["workers"] if not each["alive"]]
    advice = [ring_command("recover", ring["name"])]
    advice += [
        f"if that leaves vnodes suspended, start the worker {each['name']!r}, or give up its data: "
        f"{_abandon(ring, each)}"
        for each in absent
    ]
    if not absent:
        advice.append(
            f"{_force(ring)}  # only if that leaves vnodes suspended; this can give up writes"
        )
    return Finding(
        Kind.UNSERVED,
        f"ring {ring['name']!r}",
        f"{ring['suspended']} of {ring['size']} vnodes are suspended: the cluster was restored or "
        "replaced, and does not know which worker has their data",
        next=advice,
    )


def _force(ring: Mapping[str, Any]) -> str:
    return ring_command("recover", ring["name"], "--force")


def _abandon(ring: Mapping[str, Any], worker: Mapping[str, Any]) -> str:
    return ring_command("abandon", ring["name"], worker["name"])
