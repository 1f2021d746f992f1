"""Finds the cluster that ``uring up`` is running on this machine.

While its cluster is running, ``uring up`` holds a lock on a small file that describes the cluster.
The file is in a per-user directory under /tmp, so that every shell of that user can find it.  Set
URING_UP_DIR to use another directory.
"""

from __future__ import annotations

import fcntl
import os
import socket
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from uring.client.transport.json_text import decode, encode
from uring.utils.inputs.environment import getenv
from uring.utils.runtime.endpoints import DEFAULT_ENDPOINT, host_and_port

DIRECTORY = Path(getenv("URING_UP_DIR") or f"/tmp/uring-{os.getuid()}")


class Access(NamedTuple):
    """The CA file and token file for a cluster.  Each is None if the cluster does not need it."""

    ca: str | None = None
    token_file: str | None = None


class LocalCluster(NamedTuple):
    """A cluster started by ``uring up``."""

    endpoints: tuple[str, ...]
    data: str
    ca: str | None = None
    token_file: str | None = None


def _is_safe() -> bool:
    """Return whether DIRECTORY belongs to this user, and nobody else can write to it.

    The check is needed because any user could have created that directory in /tmp.
    """
    try:
        found = DIRECTORY.lstat()
    except OSError:
        return False
    return stat.S_ISDIR(found.st_mode) and found.st_uid == os.getuid() and not found.st_mode & 0o022


def _create_directory() -> None:
    DIRECTORY.mkdir(mode=0o700, exist_ok=True)
    if not _is_safe():
        raise OSError(f"{DIRECTORY} belongs to another user, or others can write to it")


def lock_ports() -> int:
    """Take the lock that lets only one ``uring up`` process choose ports at a time.

    Returns a file descriptor.  Close it to release the lock.
    """
    _create_directory()
    descriptor = os.open(DIRECTORY, os.O_RDONLY)
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    return descriptor


@contextmanager
def announced(endpoints: Sequence[str], data: Path, access: Access | None = None) -> Iterator[None]:
    """Make a cluster discoverable by :func:`running` for the duration of the block.

    Raises OSError if the cluster's file cannot be written.
    """
    _create_directory()
    path = DIRECTORY / f"{os.getpid()}.json"
    with path.with_suffix(".new").open("wb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        files = list(access or Access())
        file.write(encode({"endpoints": list(endpoints), "data": str(data), "access": files}))
        file.flush()
        os.rename(file.name, path)  # rename last, so that readers never see the file unlocked
        try:
            yield
        finally:
            path.unlink(missing_ok=True)


def clusters() -> list[LocalCluster]:
    """Return the running clusters, newest first.

    Clusters that were started in the current directory come before all others.
    """
    found = sorted(
        _announcements(),
        key=lambda each: (os.path.dirname(each[1]["data"]) == os.getcwd(), each[0]),
        reverse=True,
    )
    return [
        LocalCluster(tuple(each["endpoints"]), each["data"], *each.get("access", ()))
        for _, each in found
    ]


def running(data: Path | None = None) -> tuple[str, ...]:
    """Return the endpoints of the first running cluster, or an empty tuple if there is none.

    If ``data`` is given, only the cluster with that data directory is considered.
    """
    found = (each.endpoints for each in clusters() if data is None or str(data) == each.data)
    return next(found, ())


def access_to(endpoints: Sequence[str]) -> Access:
    """Return the CA and token files for ``endpoints``, if ``uring up`` started them."""
    found = (each for each in clusters() if tuple(endpoints) == each.endpoints)
    return next((Access(each.ca, each.token_file) for each in found), Access())


def _announcements() -> Iterator[tuple[float, dict[str, Any]]]:
    """Yield the modification time and decoded contents of each running cluster's file."""
    for path in DIRECTORY.glob("*.json") if _is_safe() else ():
        try:
            with path.open("rb") as file:
                try:
                    fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                    path.unlink()  # the file is not locked, so its ``uring up`` process has died
                    continue
                except BlockingIOError:
                    cluster = decode(file.read())
            if "data" in cluster and "endpoints" in cluster:
                yield path.stat().st_mtime, cluster
        except (OSError, ValueError):
            continue  # the file has just been removed


def default_node() -> tuple[str, ...]:
    """Return ``(DEFAULT_ENDPOINT,)`` if a server is listening there, and otherwise ``()``."""
    try:
        socket.create_connection(host_and_port(DEFAULT_ENDPOINT), timeout=1.0).close()
    except OSError:
        return ()
    return (DEFAULT_ENDPOINT,)
