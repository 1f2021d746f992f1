"""Findings about named rings, based on the response of GET /rings."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from uring.core.diagnosis.findings import Finding, Kind
from uring.core.recipes.rings import ring_command


def check_named_ring(ring: Mapping[str, Any]) -> Iterator[Finding]:
    if ring["suspended"]:
        yield _suspended(ring)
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
        elif not worker["alive"] and worker["weight"] and ring["pending"]:
            text = "vnodes cannot move to it, because its process has exited"
            yield Finding(Kind.NO_PROGRESS, subject, text, next=restart)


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
