"""Registers and finds the clusters that ``uring up`` runs on this machine.

A *service* is a ``uring up -- COMMAND``.  Its folder identifies its node, and has the announcement
of its address.  A *record* leads there from the directory that the service was started in.

Every cluster is also announced in a per-user directory under /tmp, or in URING_UP_DIR.  Three-node
clusters and releases up to 0.13.0 use nothing else.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import socket
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from uring.client.local_announcements import LocalCluster, published, read
from uring.utils.inputs.environment import getenv
from uring.utils.inputs.files import exists, expand
from uring.utils.runtime.endpoints import DEFAULT_ENDPOINT, host_and_port

DIRECTORY = Path(getenv("URING_UP_DIR") or f"/tmp/uring-{os.getuid()}")
RECORDS = (
    DIRECTORY / "services"
    if getenv("URING_UP_DIR")
    else Path(os.path.expanduser("~/.local/state/uring/services"))
)
"""The services' records, which must survive a reboot.  XDG_STATE_HOME is ignored, because a shell
may set it, whereas cron and systemd do not."""
SERVICE_FOLDER = "uring-node"
"""The default --data-dir of a service."""
FOLDER_VARIABLE = "URING_NODE_DIR"
ANNOUNCEMENT = "address.json"
"""The file in a service's folder.  It remains when the service stops."""
NODE_DATA = "node"
UNFINISHED_DATA = "node.new"
"""Where a service's node creates its data.  It shows that the first start has not finished."""
TOKEN = "token"


class Access(NamedTuple):
    """The CA file and token file for a cluster.  Each is None if the cluster does not need it."""

    ca: str | None = None
    token_file: str | None = None


def named_folder() -> Path | None:
    """Return the folder of the service that URING_NODE_DIR names."""
    spelled = spelled_folder()
    return None if spelled is None else (current_directory() or Path()) / spelled


def spelled_folder() -> Path | None:
    """Return the same as :func:`named_folder`, but leave a relative path as it is."""
    name = getenv(FOLDER_VARIABLE)
    return None if name is None else Path(expand(name))


def has_node(folder: Path) -> bool:
    """Return whether a service's folder has a node's data, even unfinished.  Raises OSError."""
    return exists(folder / NODE_DATA) or exists(folder / UNFINISHED_DATA)


def has_lost_data(folder: Path) -> bool:
    """Return whether a node has run in a service's folder, but has gone.  Raises OSError."""
    token = folder / TOKEN
    return exists(token) and token.stat().st_size > 0 and not has_node(folder)


def is_unreadable(folder: Path) -> bool:
    """Return whether this user may not look into a service's folder."""
    try:
        has_node(folder)
    except OSError as error:
        return isinstance(error, PermissionError)
    return False


def _is_safe(directory: Path) -> bool:
    """Return whether ``directory`` belongs to this user, and nobody else can write to it.

    The check is needed because any user could have created that directory in /tmp.
    """
    try:
        found = directory.lstat()
    except OSError:
        return False
    return stat.S_ISDIR(found.st_mode) and found.st_uid == os.getuid() and not found.st_mode & 0o022


def _create(directory: Path) -> None:
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if not _is_safe(directory):
        raise OSError(f"{directory} belongs to another user, or others can write to it")


def lock_ports() -> int:
    """Take the lock that lets only one ``uring up`` process choose ports at a time.

    Returns a file descriptor.  Close it to release the lock.
    """
    _create(DIRECTORY)
    descriptor = os.open(DIRECTORY, os.O_RDONLY)
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    return descriptor


@contextmanager
def announced(
    endpoints: Sequence[str],
    data: Path,
    access: Access | None = None,
    directory: Path | None = None,
) -> Iterator[None]:
    """Make a cluster discoverable by :func:`running` for the duration of the block.

    ``directory`` is where the cluster was started.  Raises OSError if the file cannot be written.
    """
    _create(DIRECTORY)
    cluster = LocalCluster(tuple(endpoints), str(data), *(access or Access()), directory)
    path = DIRECTORY / f"{os.getpid()}.json"
    with published(path, cluster):
        try:
            yield
        finally:
            path.unlink(missing_ok=True)


def record_service(directory: Path, node_data: Path) -> None:
    """Record that a service was started in ``directory``.  Raises OSError.

    The record is a symbolic link to ``node_data``, which is in the service's folder.  So it is
    never half-written, and it counts only while that data exists.
    """
    _create_records()
    for each in RECORDS.glob(f"{_digest(directory)}-*"):
        with suppress(OSError):  # a folder that cannot be read may have data
            if not has_node(each.readlink().parent):
                each.unlink()
    with suppress(FileExistsError):
        (RECORDS / f"{_digest(directory)}-{_digest(node_data)}").symlink_to(node_data)


def _create_records() -> None:
    if not RECORDS.is_absolute() and not RECORDS.is_relative_to(DIRECTORY):
        raise OSError("this user has no home directory")
    if RECORDS.is_relative_to(DIRECTORY):
        _create(DIRECTORY)
    _create(RECORDS)


def record_backup_folder(path: Path) -> None:
    """Record that a service uses ``path`` for its backups.  Raises OSError."""
    _create_records()
    (RECORDS / f"{_digest(path)}.backups").touch(0o600)


def is_backup_folder_on_record(path: Path) -> bool:
    return _is_safe(RECORDS) and os.path.exists(RECORDS / f"{_digest(path)}.backups")


def recorded_data(*directories: Path) -> list[Path]:
    """Return the targets of those directories' records, or of all records.  Some may not exist."""
    digests = set(map(_digest, directories))
    found = set()
    for record in RECORDS.glob("*-*") if _is_safe(RECORDS) else ():
        if not digests or record.name.partition("-")[0] in digests:
            with suppress(OSError):
                found.add(record.readlink())
    return sorted(found)


def _digest(path: Path) -> str:
    return hashlib.sha256(os.fsencode(path)).hexdigest()[:32]


def folders_of(*directories: Path) -> list[Path]:
    """Return the folders of the services that were started in those directories and have data.

    A folder that this user cannot read may have data, so it counts.
    """
    # A renamed directory has no record.
    defaults = [each / SERVICE_FOLDER / NODE_DATA for each in directories]
    if not directories:
        return []
    own = _own_folders([*recorded_data(*directories), *defaults])
    return [*own, *_unreadable_folders(directories)]


def _own_folders(data: list[Path]) -> list[Path]:
    """Another user could have created one of these paths, to attract this user's programs."""
    own = [each.parent for each in data if _is_own(each) or _is_own(each.parent / TOKEN)]
    found = []
    for each in own:
        with suppress(OSError):
            if has_node(each):
                found.append(each.resolve())
    return list(dict.fromkeys(found))


def _unreadable_folders(directories: Sequence[Path]) -> list[Path]:
    """Return this user's folders that have become unreadable, as after a restore by root."""
    defaults = filter(_is_own, (each / SERVICE_FOLDER for each in directories))
    known = [*(each.parent for each in recorded_data(*directories)), *defaults]
    return list(filter(is_unreadable, known))


def _is_own(path: Path) -> bool:
    try:
        return path.lstat().st_uid == os.getuid()
    except OSError:
        return False


def current_directory() -> Path | None:
    """Return the current directory, or None if it was deleted."""
    try:
        return Path.cwd()
    except OSError:
        return None


def cluster_in(folder: Path) -> LocalCluster | None:
    """Return the cluster that is running with that folder."""
    resolved = os.path.realpath(folder)
    others = (each for each in _announced_in_tmp() if each.data == resolved)
    return _announced_in(Path(resolved)) or max(others, key=lambda it: it.started, default=None)


def clusters() -> list[LocalCluster]:
    """Return the running clusters, newest first.

    Clusters whose folder is in the current directory come before all others.
    """
    here = current_directory()
    services = filter(None, map(_announced_in, _own_folders(recorded_data())))
    found = {each.data: each for each in (*_announced_in_tmp(), *services)}.values()
    return sorted(found, key=lambda it: (Path(it.data).parent == here, it.started), reverse=True)


def running(data: Path | None = None) -> tuple[str, ...]:
    """Return the endpoints of the first running cluster, or an empty tuple if there is none.

    If ``data`` is given, only the cluster with that data directory is considered.
    """
    found = next(iter(clusters()), None) if data is None else cluster_in(data)
    return found.endpoints if found else ()


def access_to(endpoints: Sequence[str]) -> Access:
    """Return the CA and token files for ``endpoints``, if ``uring up`` started them."""
    folder = named_folder()
    known = [cluster_in(folder) if folder else None, *clusters()]
    found = (each for each in known if each and tuple(endpoints) == each.endpoints)
    return next((Access(each.ca, each.token_file) for each in found), Access())


def _announced_in(folder: Path) -> LocalCluster | None:
    with suppress(OSError, ValueError):
        if found := read(folder / ANNOUNCEMENT):
            # This process may have the folder mounted under another name.
            return found._replace(data=str(folder), token_file=str(folder / TOKEN))
    return None


def _announced_in_tmp() -> Iterator[LocalCluster]:
    for path in DIRECTORY.glob("*.json") if _is_safe(DIRECTORY) else ():
        with suppress(OSError, ValueError):  # the file may have just been removed
            if found := read(path):
                yield found
            else:
                path.unlink()


def default_node() -> tuple[str, ...]:
    """Return ``(DEFAULT_ENDPOINT,)`` if a server is listening there, and otherwise ``()``."""
    try:
        socket.create_connection(host_and_port(DEFAULT_ENDPOINT), timeout=1.0).close()
    except OSError:
        return ()
    return (DEFAULT_ENDPOINT,)
