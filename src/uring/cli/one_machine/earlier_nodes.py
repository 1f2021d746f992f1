"""Keeps a service from starting with an empty node while its data is elsewhere."""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from uring.cli.one_machine.folder import NodeFolder
from uring.cli.progress import warn
from uring.client.local_choice import assignment, places
from uring.client.local_cluster import cluster_in, current_directory, folders_of, recorded_data
from uring.utils.inputs.environment import getenv
from uring.utils.inputs.files import expand

_LISTED_MAX = 5


def start_directories() -> list[Path]:
    """Return the current directory, and then its path through symbolic links, if that is known."""
    if (directory := current_directory()) is None:
        return []
    linked = Path(os.path.normpath(os.environ.get("PWD", "")))
    if linked.is_absolute() and linked != directory and os.path.realpath(linked) == str(directory):
        return [directory, linked]
    return [directory]


def check_default(folder: NodeFolder, arguments: Sequence[str]) -> str | None:
    """Check a folder that the user has not named.  Raise ValueError, or return any warning.

    ``arguments`` are those of ``uring up``.
    """
    directory, *links = start_directories()
    if others := _other_folders(folder, [directory]):
        fact = f"a service of this directory has its data in {others[0]}"
        if not folder.is_new:
            return f"{fact}, but this one uses {folder.path}; choose with {assignment(others[0])}"
        raise ValueError(_refusal(fact, others, folder, arguments))
    for other in _other_folders(folder, links) if folder.is_new else ():
        if cluster_in(other) or _has_user_data(NodeFolder(other)):
            fact = f"an earlier release behind {links[0]} has its data in {other}"
            raise ValueError(
                f"{_refusal(fact, [other], folder, arguments)}\n"
                "Before that release is removed, stop the service, move its node's folder to a "
                "place that outlasts releases, and name that place instead."
            )
    return None


def check_backups(folder: NodeFolder) -> None:
    """Raise ValueError if the node would start empty beside its backups."""
    backups = getenv("URING_BACKUP_DIR")
    if backups is None or not folder.is_new:
        return
    from uring.raft_node.backup.contents import list_backups
    from uring.raft_node.backup.hung_disk import responsive, search_patiently

    path = Path(expand(backups)).absolute()
    start_empty = "To start an empty node, choose a new URING_BACKUP_DIR."
    try:
        found = search_patiently(path, lambda: list_backups(responsive(path)), warn)
    except TimeoutError:
        raise ValueError(
            f"{folder.path} has no data, and {path}, which may have backups, is not responding.  "
            f"Repair that disk or share.  {start_empty}"
        ) from None
    except OSError:  # the node reports a folder that it cannot use
        return
    if found:
        raise ValueError(
            f"{folder.path} has no data, but {path} has backups, whose keys, jobs and rings a "
            "new node would lack.  Check the folder's name, and that its disk is mounted.  If "
            f"the data is lost, run:\n    {assignment(folder.path)} uring restore "
            f"{shlex.quote(str(path))}\n{start_empty}"
        )


def _refusal(fact: str, others: list[Path], folder: NodeFolder, arguments: Sequence[str]) -> str:
    other, *older = others
    command = shlex.join(["uring", "up", *arguments])
    lines = [f"{fact}, and a new node would lack its keys, jobs and rings.  Nothing was changed."]
    if cluster_in(other):
        program = shlex.join(arguments[arguments.index("--") + 1 :])
        lines.append(f"That node is running.  To share it:\n    {assignment(other)} {program}")
        lines.append("To take its place, stop it, and run:")
    else:
        lines.append("To continue with that data:")
    lines.append(f"    {assignment(other)} {command}")
    for each in older[:_LISTED_MAX]:
        lines.append(f"To use an earlier node of this directory:\n    {assignment(each)} {command}")
    lines.append(f"To start a separate, empty node:\n    {assignment(folder.path)} {command}")
    return "\n".join(lines)


def _has_user_data(folder: NodeFolder) -> bool:
    # Imported here, so that an ordinary start stays quick and small.
    from uring.cli.one_machine.user_data import has_user_data

    try:
        with folder.node_lock():
            return has_user_data(folder.data)
    except (OSError, ValueError):
        return True


def describe_creation(folder: NodeFolder) -> Iterator[str]:
    """Yield the lines that announce a new cluster, with the data that the user may have meant."""
    yield f"creating a new, empty cluster in {folder.path}"
    if folder.data in recorded_data():
        yield "an earlier node's data is no longer there; if its disk is not mounted, stop now"
    directories = start_directories()
    if directories:
        for data in set(recorded_data(*directories)) - {folder.data}:
            if not os.path.exists(data):
                yield f"this directory's earlier node, in {data.parent}, has been moved or lost"
        directories += [*places(directories[0]), *_siblings(directories[0])]
    others = _other_folders(folder, directories)
    for other in others[:_LISTED_MAX]:
        yield f"a service nearby has data; if it is this one, restart with {assignment(other)}"
    if len(others) > _LISTED_MAX:
        yield f"older services nearby with data: {len(others) - _LISTED_MAX}"


def _siblings(directory: Path) -> Iterator[Path]:
    """A service can also run one level below its release's folder."""
    for release in (directory, directory.parent):
        if release == directory or release.parent in places(directory):
            with suppress(OSError):
                below = directory.relative_to(release)
                yield from (each / below for each in release.parent.iterdir())


def _other_folders(folder: NodeFolder, directories: Sequence[Path]) -> list[Path]:
    """Return the most recently started first."""
    return sorted(set(folders_of(*directories)) - {folder.path}, key=os.path.getmtime, reverse=True)
