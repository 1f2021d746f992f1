"""Warns about the places where a service's node loses its data, or exists twice."""

import os
import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from uring.client.local_cluster import FOLDER_VARIABLE

MOUNTS = Path("/proc/self/mountinfo")
CONTAINER_MARKERS = ("/.dockerenv", "/run/.containerenv")
_IN_MEMORY = ("tmpfs", "ramfs")
_OF_CONTAINERS = ("overlay", "fuse.fuse-overlayfs", "aufs")


class _Mount(NamedTuple):
    source: str
    """The mounted directory, within its file system."""
    point: Path
    kind: str


def placement_warnings(folder: Path) -> Iterator[str]:
    is_pod = "KUBERNETES_SERVICE_HOST" in os.environ
    mount = _mount_of(folder)
    if mount and (fate := _fate(mount, is_pod)):
        yield (
            f"{folder} is {fate}; set {FOLDER_VARIABLE} to a folder on a persistent disk or volume"
        )
    if is_pod:
        yield (
            "under Kubernetes, this service must have only one replica, also during an update "
            "(strategy: Recreate), because each replica has its own node and would own every key "
            'and lock; for more replicas, create a cluster with "uring init --kubernetes"'
        )


def _fate(mount: _Mount, is_pod: bool) -> str | None:
    loss = "so its keys, jobs and rings are lost"
    if mount.kind in _IN_MEMORY:
        return f"in memory ({mount.kind}), {loss} in a reboot"
    if "kubernetes.io~empty-dir" in mount.source:
        return f"on an emptyDir volume, {loss} when the pod is replaced"
    is_container = is_pod or any(map(os.path.exists, CONTAINER_MARKERS))
    # A virtual machine that was built from an image has the marker too, but a whole file system.
    is_layer = mount.point == Path("/") and mount.source != "/"
    if mount.kind in _OF_CONTAINERS or (is_container and is_layer):
        return f"on the container's own file system, {loss} when the container is replaced"
    return None


def _mount_of(folder: Path) -> _Mount | None:
    mounts = []
    with suppress(OSError):  # only Linux has the file
        mounts = [_parse(line) for line in MOUNTS.read_bytes().splitlines()]
    # A later mount hides an earlier one at the same point.
    above = [each for each in reversed(mounts) if folder.is_relative_to(each.point)]
    return max(above, key=lambda each: len(each.point.parts), default=None)


def _parse(line: bytes) -> _Mount:
    fields = os.fsdecode(line).split(" ")
    point = re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), fields[4])
    return _Mount(fields[3], Path(point), fields[fields.index("-", 6) + 1])
