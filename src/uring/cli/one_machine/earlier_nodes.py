"""Finds the nodes that a service has used before, in this release or in earlier ones.

A deployment points a link such as ``current`` to each new release, so one spelling of the node's
folder can lead to a different folder at each start.  Each start is recorded under its spellings.
"""

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from uring.cli.one_machine.folder import NodeFolder
from uring.client.local_cluster import (
    assignment,
    cluster_in,
    current_directory,
    folders_of,
    has_node,
    is_unreadable,
    places,
    record_service,
    recorded_data,
)
from uring.utils.system.file_checks import exists

LISTED_MAX = 5


def start_directories() -> list[Path]:
    """Return the current directory, and then its path through symbolic links, if that is known."""
    if (directory := current_directory()) is None:
        return []
    linked = Path(os.path.normpath(os.environ.get("PWD", "")))
    if linked.is_absolute() and linked != directory and os.path.realpath(linked) == str(directory):
        return [directory, linked]
    return [directory]


def _all_directories() -> list[Path]:
    """Add the paths through nearby links, because systemd and cron do not say which they took."""
    directories = start_directories()
    for here in directories[:1]:
        # A service can also run one level below its release's folder.
        for release in (here, here.parent):
            directories += (link / here.relative_to(release) for link in _links_to(release))
    return list(dict.fromkeys(directories))


def _links_to(release: Path) -> Iterator[Path]:
    for place in release.parents[:2]:
        with suppress(OSError):
            for entry in list(os.scandir(place)):
                # Other links are not followed, because they may lead to a share that hangs.
                is_likely = entry.is_symlink() and Path(os.readlink(entry)).name == release.name
                if is_likely and os.path.realpath(entry) == str(release):
                    yield Path(entry)


def _linked_spellings(spelled: Path) -> list[Path]:
    paths = {each / spelled for each in _all_directories() or [Path("/")]}
    return [each for each in paths if os.path.realpath(each) != os.path.normpath(each)]


def record_start(folder: NodeFolder, spelled: Path) -> None:
    """Let programs and later releases find this node.  Raises OSError."""
    # A spelling is recorded with the data's name, so that it is never taken for a directory.
    spellings = (NodeFolder(each).data for each in _linked_spellings(spelled))
    # The folder's own record outlasts those of a directory, which its other services tidy up.
    for each in (*_all_directories(), *spellings, folder.data):
        record_service(each, folder.data)


def has_vanished(folder: NodeFolder) -> bool:
    """Return whether a node has run under the folder's name, and is gone.  Raises OSError."""
    # The name may have led through a link, which is missing too.
    recorded = {*recorded_data(folder.data), *{folder.data}.intersection(recorded_data())}
    return any(not has_node(each.parent) for each in recorded)


def other_nodes(folder: NodeFolder, directories: Iterable[Path]) -> list[Path]:
    """Return the folders of those directories' other services, the most recently started first."""
    others = set(folders_of(*directories)) - {folder.path}
    finished = (each for each in others if is_unreadable(each) or not NodeFolder(each).is_new)
    return sorted(finished, key=_started, reverse=True)


def _started(folder: Path) -> float:
    with suppress(OSError):
        return folder.stat().st_mtime
    return 0


def behind_spelling(folder: NodeFolder, spelled: Path) -> list[Path]:
    """Return the other folders to which ``spelled`` has led, the most recently started first."""
    found = set()
    for path in _linked_spellings(spelled):
        found.update(other_nodes(folder, [NodeFolder(path).data]))
        # A stored record may name only the directory in which the service was started.
        for link in filter(os.path.islink, path.parents):
            releases = Path(os.path.realpath(link)).parent
            below = path.relative_to(link).parts
            found.update(
                each
                for each in other_nodes(folder, [link, *_all_directories()])
                if each.parts[: len(releases.parts)] == releases.parts
                and each.parts[len(releases.parts) + 1 :] == below
            )
    return sorted(found, key=_started, reverse=True)


def is_needed(other: Path) -> bool:
    """Return whether the node in ``other`` is running, or may have keys, jobs or rings."""
    if cluster_in(other):
        return True
    # Imported here, so that an ordinary start stays quick and small.
    from uring.cli.one_machine.user_data import has_user_data

    folder = NodeFolder(other)
    try:
        with folder.node_lock():
            return has_user_data(folder.data)
    except OSError, ValueError:
        return True


def switch_advice(other: Path) -> str:
    """Return how a service that has run on one node continues with the one in ``other``."""
    return (
        f"stop the service, raise that node's fencing tokens with \""
        f'{NodeFolder(other).recover_command}", and restart with {assignment(other)}'
    )


def describe_creation(folder: NodeFolder) -> Iterator[str]:
    """Yield the lines that announce a new cluster, with the data that the user may have meant."""
    yield f"creating a new, empty cluster in {folder.path}"
    if folder.data in recorded_data():
        yield "an earlier node's data is no longer there; if its disk is not mounted, stop now"
    directories = _all_directories()
    if directories:
        for data in set(recorded_data(*directories)) - {folder.data}:
            with suppress(OSError):
                if not exists(data):
                    yield f"this directory's earlier node, in {data.parent}, has been moved or lost"
        directories += places(directories[0])
    others = other_nodes(folder, directories)
    for other in others[:LISTED_MAX]:
        yield f"a service nearby has data; if it is this one, {switch_advice(other)}"
    if len(others) > LISTED_MAX:
        yield f"older services nearby with data: {len(others) - LISTED_MAX}"
