"""How a program without endpoints finds the cluster that ``uring up`` runs on this machine.

A *service* is a ``uring up -- COMMAND``.  Its folder identifies its node, and has the announcement
of its address.  A *record* leads there from the directory that the service was started in.

Every cluster is also announced in a per-user directory under /tmp, or in URING_UP_DIR.  Three-node
clusters use nothing else.

``cli/one_machine`` writes these files, and takes their names from here.
"""

import fcntl
import hashlib
import os
import shlex
import socket
import stat
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote, unquote_to_bytes

from uring.client.transport.destination import Destination
from uring.client.transport.json_text import decode, encode
from uring.client.transport.token_source import TokenSource
from uring.utils.inputs.environment import getenv
from uring.utils.inputs.files import expand
from uring.utils.inputs.token_files import read_token
from uring.utils.runtime.endpoints import DEFAULT_ENDPOINT, host_and_port
from uring.utils.system.file_checks import exists

# -- announcements ---------------------------------------------------------------------------------
#
# An announcement counts only while its process keeps it locked.


class LocalCluster(NamedTuple):
    """A cluster started by ``uring up``."""

    endpoints: tuple[str, ...]
    data: str
    """Its folder, which identifies it on any port."""
    ca: str | None = None
    token_file: str | None = None
    directory: Path | None = None
    """Where ``uring up`` was started, unless that directory had been deleted."""
    started: float = 0

    @property
    def is_service(self) -> bool:
        return len(self.endpoints) == 1 and self.token_file is not None and self.ca is None


@contextmanager
def published(path: Path, cluster: LocalCluster) -> Iterator[None]:
    """Write the file, and keep it locked for the duration of the block.  Raises OSError."""
    content = {
        "endpoints": list(cluster.endpoints),
        "data": _as_text(cluster.data),
        "access": [each and _as_text(each) for each in (cluster.ca, cluster.token_file)],
    }
    if cluster.directory is not None:
        content["directory"] = _quote(cluster.directory)
    # A deployment can change the links in the path, and "data" cannot express every name.
    if (resolved := os.path.realpath(cluster.data)) != content["data"]:
        content["resolved"] = _quote(resolved)
    with path.with_suffix(".new").open("wb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.write(encode(content))
        file.flush()
        os.rename(file.name, path)  # rename last, so that readers never see the file unlocked
        yield


def read(path: Path) -> LocalCluster | None:
    """Return None if the file's process has exited.  Raises OSError or ValueError."""
    with path.open("rb") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return _parse(decode(file.read()), os.fstat(file.fileno()).st_mtime)
    return None


def _parse(content: dict[str, Any], started: float) -> LocalCluster:
    if "data" not in content or "endpoints" not in content:
        raise ValueError("this is not an announcement")
    directory = Path(_unquote(content["directory"])) if "directory" in content else None
    data = _unquote(content["resolved"]) if "resolved" in content else content["data"]
    ca, token_file = content.get("access", (None, None))
    endpoints = tuple(content["endpoints"])
    return LocalCluster(endpoints, os.path.realpath(data), ca, token_file, directory, started)


def _as_text(path: str) -> str:
    return os.fsencode(path).decode(errors="replace")


def _quote(path: str | Path) -> str:
    return quote(os.fsencode(path))  # a name need not be valid UTF-8


def _unquote(text: str) -> str:
    return os.fsdecode(unquote_to_bytes(text))


# -- registering and finding clusters --------------------------------------------------------------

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


def record_cluster(node_data: Path, cluster: str, revision: int) -> None:
    """Record the revision at which a cluster first serves under that name.  Raises OSError."""
    _create_records()
    if cluster not in recorded_clusters(node_data):
        (RECORDS / f"{_digest(node_data)}.{cluster}.{revision}.cluster").touch(0o600)


def recorded_clusters(node_data: Path) -> dict[str, int]:
    """Return the IDs and revisions that :func:`record_cluster` has stored for that name."""
    records = RECORDS.glob(f"{_digest(node_data)}.*.*.cluster") if _is_safe(RECORDS) else ()
    names = (each.name.split(".") for each in records)
    return {cluster: int(revision) for _, cluster, revision, *_ in names if revision.isdecimal()}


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


# -- choosing one of them --------------------------------------------------------------------------

_IF_REFUSED = 'If its program refuses to start, put "uring up --" in front of this command'
_UNREADABLE = "which this user cannot read (Permission denied); run as the service's user"
_ONLY_SERVICES = 'no "uring up" was started in this directory, and only services run elsewhere'


class Choice(NamedTuple):
    cluster: LocalCluster | None
    is_own: bool = False
    """Whether the cluster is the named one, or belongs to the program's directory."""
    obstacle: str | None = None
    """Why the program must use no cluster at the moment, not even the default address."""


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
    found = clusters()
    for place in places(directory):
        own = [each for each in found if each.directory == place]
        if place == directory:
            own += [it for it in found if it.directory is None and Path(it.data).parent == place]
        folders = folders_of(place)
        # The service may have been restarted from elsewhere.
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
    return _choose_elsewhere(found, directory)


def _choose_elsewhere(found: list[LocalCluster], directory: Path | None) -> Choice:
    """Never choose a service: an unrelated program would get its admin token, and run its jobs."""
    services = [each for each in found if each.is_service]
    development = [each for each in found if not each.is_service]
    if development:
        nearby = (each for each in development if Path(each.data).parent == directory)
        return Choice(next(nearby, development[0]))
    is_default_taken = any(DEFAULT_ENDPOINT in each.endpoints for each in services)
    if not services or (not is_default_taken and default_node()):
        return Choice(None)
    folders = sorted(each.data for each in services)
    obstacle = (
        f'{_ONLY_SERVICES}.  For a cluster to experiment with, run "uring up".  To work on a '
        f"service's data, set {' or '.join(map(assignment, folders))}"
    )
    return Choice(None, obstacle=obstacle)


def assignment(folder: str | Path) -> str:
    """Return the shell's syntax for choosing a node."""
    return f"{FOLDER_VARIABLE}={shlex.quote(str(folder))}"


def shared_directory_warning(directory: Path | None) -> str | None:
    """Return a warning if several running clusters were started in ``directory``."""
    number = sum(each.directory == directory for each in clusters())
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
    common = common_directories()
    return [directory, *(each for each in directory.parents if each not in common)]


def common_directories() -> set[Path]:
    """Return the directories in which unrelated programs start, as under systemd and cron."""
    common = {Path("/")}
    with suppress(OSError):
        common.add(Path(os.path.realpath(os.path.expanduser("~"))))
    return common


# -- a client's search -----------------------------------------------------------------------------
#
# A client may start before its ``uring up``.


class LocalSearch:
    """The :class:`~uring.client.transport.destination.Locator` of a client without endpoints.

    ``ca`` and ``token`` are the program's own, if any.  They replace those of a local cluster.
    """

    def __init__(self, ca: str | None, token: TokenSource | None) -> None:
        self._ca = ca
        self._token = token
        self._directory = current_directory()  # the program may leave it later
        self._folder = named_folder()
        self._is_settled = False
        choice = self._choose()
        self.destination = self._destination(choice.cluster)._replace(obstacle=choice.obstacle)

    def look_again(self) -> Destination:
        known = self.destination
        found = self._follow(known) if self._is_settled else self._search(known)
        if self.destination is known:  # otherwise, another thread was quicker
            self.destination = found
        return self.destination

    def is_own(self, endpoint: str) -> bool:
        data = self.destination.data
        return data is None or endpoint in running(Path(data))

    def settle(self, reached: Destination) -> bool:
        if not self._is_settled:
            self._is_settled = True
            self.destination = reached._replace(obstacle=None)
        return reached.data == self.destination.data

    def _choose(self) -> Choice:
        return choose_named(self._folder) if self._folder else choose(self._directory)

    def _search(self, known: Destination) -> Destination:
        choice = self._choose()
        if choice.obstacle is not None:
            return known._replace(obstacle=choice.obstacle)
        # Other directories' services are no reason to keep waiting once there is a cluster to use.
        had_no_choice = (known.obstacle or "").startswith(_ONLY_SERVICES)
        return self._destination(choice.cluster) if choice.is_own or had_no_choice else known

    def _follow(self, known: Destination) -> Destination:
        """Find the same data again, because services can swap their ports when they restart."""
        if known.data is None:
            return known
        folder = Path(known.data)
        if found := cluster_in(folder):
            return self._destination(found)
        # A cluster that is announced only in /tmp may still be running after a sweep.
        services = (each.endpoints for each in clusters() if each.is_service)
        is_certain = self._folder or os.path.exists(folder / ANNOUNCEMENT)
        if is_certain or known.endpoints in services:
            return known._replace(obstacle=f'the "uring up" with data in {folder} is not running')
        return known._replace(obstacle=None)

    def _destination(self, cluster: LocalCluster | None) -> Destination:
        if cluster is None:
            return Destination((DEFAULT_ENDPOINT,), self._ca, self._token or TokenSource())
        token = self._token or _stored_token(cluster.token_file)
        return Destination(cluster.endpoints, self._ca or cluster.ca, token, cluster.data)


def _stored_token(file: str | None) -> TokenSource:
    try:
        return TokenSource(file and read_token(file, file), file)
    except ValueError:  # the file is read again when the node asks for a token
        return TokenSource(None, file)
