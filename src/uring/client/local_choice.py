"""Chooses among this machine's clusters for a program or command without endpoints."""

from __future__ import annotations

import os
import shlex
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from uring.client import local_cluster
from uring.client.local_announcements import LocalCluster
from uring.client.local_cluster import (
    FOLDER_VARIABLE,
    NODE_DATA,
    TOKEN,
    cluster_in,
    folders_of,
    has_lost_data,
    is_unreadable,
)

_IF_REFUSED = 'If its program refuses to start, put "uring up --" in front of this command'
_UNREADABLE = "which this user cannot read (Permission denied); run as the service's user"


class Choice(NamedTuple):
    cluster: LocalCluster | None
    is_own: bool = False
    """Whether the cluster is the named one, or belongs to the program's directory."""
    obstacle: str | None = None
    """Why the program must use no cluster at the moment, not even the default address."""

    @property
    def warning(self) -> str | None:
        found = self.cluster
        if found is None or self.is_own or not found.is_service:
            return None
        return (
            f'no "uring up" was started in this directory; using the node of another service, at '
            f"{found.endpoints[0]} ({found.data})"
        )


def choose_named(folder: Path) -> Choice:
    """Choose the cluster in the folder that URING_NODE_DIR names, and never another one."""
    if found := cluster_in(folder):
        return Choice(found, is_own=True)
    return Choice(None, obstacle=f"{FOLDER_VARIABLE} names {folder}, {_why_absent(folder)}")


def _why_absent(folder: Path) -> str:
    try:
        names = os.listdir(folder)
        if has_lost_data(folder):
            return (
                "whose data is missing; if it has moved to a separate node, unset the variable.  "
                'Otherwise, "uring up" explains how to restore it'
            )
    except FileNotFoundError:
        names = []
    except PermissionError:
        return _UNREADABLE
    except OSError as error:
        return f"which cannot be used ({error.strerror}); correct the variable"
    if TOKEN in names or NODE_DATA in names:  # a restore leaves no token
        return f'whose "uring up -- COMMAND" is not running; start it.  {_IF_REFUSED}'
    if "journal" in names and folder.name == NODE_DATA:
        return f"which is only a part of the node's folder; set it to {folder.parent}"
    return 'where no node has run yet; start "uring up -- COMMAND" with it, or correct the variable'


def choose(directory: Path | None) -> Choice:
    """Choose the cluster for a program or command that runs in ``directory``.

    The nearest directory with a running cluster or a stopped service decides.  Within a directory,
    the service that has been running longest wins, so that a second ``uring up`` does not take its
    programs.
    """
    found = local_cluster.clusters()
    for place in places(directory):
        own = [each for each in found if each.directory == place]
        if place == directory:
            own += [it for it in found if it.directory is None and Path(it.data).parent == place]
        folders = folders_of(place)
        # The service may have been restarted from elsewhere, or by an earlier release.
        own = own or list(filter(None, map(cluster_in, folders)))
        if own:
            services = [each for each in own if each.is_service]
            return Choice(min(services, key=lambda it: it.started, default=own[0]), is_own=True)
        if folders and is_unreadable(folders[0]):
            return Choice(None, obstacle=f"the service of {place} uses {folders[0]}, {_UNREADABLE}")
        if folders:
            obstacle = (
                f'the "uring up -- COMMAND" of {place} is not running (data: {folders[0]}); '
                f"start it, or choose another cluster with {FOLDER_VARIABLE} or URING_ENDPOINTS.  "
                f"{_IF_REFUSED}"
            )
            return Choice(None, obstacle=obstacle)
    return _choose_newest([it for it in found if Path(it.data).parent == directory] or found)


def _choose_newest(found: list[LocalCluster]) -> Choice:
    services = sorted(each.data for each in found if each.is_service)
    if len(services) < 2 or not found[0].is_service:
        return Choice(found[0] if found else None)
    obstacle = (
        f"{len(services)} services are running, and none was started in this directory; choose "
        f"one with {' or '.join(map(assignment, services))}"
    )
    return Choice(None, obstacle=obstacle)


def assignment(folder: str | Path) -> str:
    """Return the shell's syntax for choosing a node."""
    return f"{FOLDER_VARIABLE}={shlex.quote(str(folder))}"


def shared_directory_warning(directory: Path | None) -> str | None:
    """Return a warning if several running clusters were started in ``directory``."""
    number = sum(each.directory == directory for each in local_cluster.clusters())
    if directory is None or number < 2 or (chosen := choose(directory).cluster) is None:
        return None
    return (
        f'{number} "uring up" clusters were started in {directory}; programs and commands without '
        f"endpoints or {FOLDER_VARIABLE} use the one at {chosen.endpoints[0]} ({chosen.data})"
    )


def places(directory: Path | None) -> list[Path]:
    """Return ``directory`` and its parents, except those that unrelated programs have in common."""
    if directory is None:
        return []
    common = {Path("/")}
    with suppress(OSError):
        common.add(Path(os.path.realpath(os.path.expanduser("~"))))
    return [directory, *(each for each in directory.parents if each not in common)]
