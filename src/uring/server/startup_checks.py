"""The startup steps that can fail.  ``--check-config`` runs them without starting the node."""

import os
import re
import shlex
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from attrs import define, evolve, field
from twisted.internet.interfaces import IListeningPort
from twisted.internet.protocol import Factory
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.core.diagnosis.processes import Process, find_listener, lock_holder
from uring.raft_node.backup import hung_disk
from uring.raft_node.backup.directory import Archive, ArchiveError
from uring.raft_node.members.cluster_version import VERSION, require_support
from uring.raft_node.peers.address import advertised, listener, listening
from uring.raft_node.store.directory import (
    JOURNAL,
    LOCK,
    DataDirectory,
    explained,
    has_format_1,
    open_directory,
)
from uring.raft_node.store.failures import DirectoryDamaged, DirectoryError
from uring.raft_node.store.snapshots import DATABASE
from uring.server.certificate_checks import objections
from uring.server.options import Settings
from uring.server.recovery import admin_token
from uring.server.recovery.data_replacement import require_no_restore
from uring.server.recovery.empty_start import check_empty_start
from uring.server.recovery.later_backups import require_no_later_backup
from uring.server.recovery.moved_member import require_recorded_address
from uring.server.recovery.new_cluster import require_finished
from uring.server.recovery.repair_commands import add_again, restore_command
from uring.server.recovery.replaced_files import require_original
from uring.server.run_as_owner import as_owner, reachable
from uring.server.security import secure
from uring.utils.system.file_checks import exists, is_dir

_log = Logger(namespace="uring.store")


def open_data(settings: Settings) -> DataDirectory:
    """Open a node's data directory, converting it from the old format 1 if necessary.

    Raises DirectoryError or ValueError if this node can't use the directory, for example because it
    is locked or needs a newer release.
    """
    path = Path(settings.data_dir)
    with explained(path):
        require_original(settings)
        check_empty_start(settings)
        needs_conversion = has_format_1(path)
    size = settings.journal_mb << 20
    if needs_conversion:
        from uring.raft_node.format1 import directories

        directories.convert(path, settings.node_id, size)
        _log.warn(
            "converted {path} from format 1; delete {original} unless you plan to downgrade",
            path=str(path),
            original=str(path / directories.ORIGINAL),
        )
    try:
        directory = open_directory(settings.data_dir, settings.node_id, journal_bytes=size)
    except DirectoryDamaged as problem:
        raise DirectoryDamaged(
            f'{problem}: run "{restore_command(settings)}".  For one of several members, '
            f"{add_again(settings)}"
        ) from problem
    directory.state.cache.limit = settings.cache_mb << 20
    try:
        require_finished(directory)
        if not directory.identity.cluster_id:
            require_no_restore(path)
        require_support(directory.state.cluster_version, VERSION)
        require_no_later_backup(settings, directory)
        require_recorded_address(settings, directory)
    except BaseException:
        directory.close()
        raise
    return directory


def conversion_problem(path: Path, node_id: int) -> str | None:
    """Return why converting a data directory from the old format 1 would fail, or None.

    No files are changed.
    """
    if not has_format_1(path):
        return None
    from uring.raft_node.format1 import directories

    try:
        with as_owner(path) as place:
            directories.check(place, node_id)
    except DirectoryError as problem:
        return str(problem)
    return None


def listen(reactor: Any, endpoint: str, factory: Factory) -> IListeningPort:
    """Listen on ``endpoint``.  Raises ValueError on failure."""
    results: list[IListeningPort | Failure] = []
    try:
        listener(reactor, endpoint).endpoint.listen(factory).addBoth(results.append)
    except LookupError:  # Twisted raises this for a missing systemd socket.
        raise ValueError(
            f"systemd passed no socket for {endpoint}; start the socket unit"
        ) from None
    (result,) = results
    if isinstance(result, Failure):
        problem = result.value
        raise ValueError(
            f"cannot listen on {endpoint}: {getattr(problem, 'socketError', problem)}; "
            "choose another address, or stop the process that uses it"
        )
    return result


def problems(
    settings: Settings, reactor: Any, warn: Callable[[str], object] = lambda text: None
) -> list[str]:
    """Return a one-line message for each reason why a node with these settings wouldn't work.

    ``warn`` is called for certificate issues that only affect some clients.  If a node with the
    same settings is already running, its use of the ports and the data directory isn't reported.
    When run as root, the checks switch to the data directory's owner, because the node runs as that
    user.
    """
    path = Path(settings.data_dir).absolute()
    existing = _existing(path)
    with as_owner(existing) as place:
        path = place / path.relative_to(existing)
        checks = _Checks(evolve(settings, data_dir=str(path)), reactor, warn)
        checks.attempt(checks.certificates)
        checks.attempt(lambda: advertised(settings.advertise or settings.endpoint))
        if settings.engine is None:
            checks.attempt(lambda: checks.open_data(path, place))
        checks.listen()
    # The real path may need quotes in a printed command, although its alias did not.
    in_command = re.compile(rf'(--data-dir|"cd|"rm) ({re.escape(str(place))}[^\s"]*)')

    def quoted(match: re.Match[str]) -> str:
        return f"{match[1]} {shlex.quote(match[2].replace(str(place), str(existing)))}"

    if place == existing:
        return checks.problems
    texts = (in_command.sub(quoted, each) for each in checks.problems)
    return [each.replace(str(place), str(existing)) for each in texts]


def backup_problem(settings: Settings) -> str | None:
    """Return why backups would fail, or None.  A failure here doesn't prevent startup.

    The check starts a trial backup and discards it.  The trial's name can't clash with a real
    backup.
    """
    if settings.backup_dir is None:
        return None
    path = Path(settings.backup_dir)
    reserve = settings.disk_reserve_mb << 20
    try:
        hung_disk.briefly(partial(hung_disk.responsive, path))
        with ExitStack() as stack:
            place = hung_disk.briefly(lambda: stack.enter_context(reachable(path)))
            # This changes the whole process's user, so a thread that may hang must not do it.
            stack.enter_context(as_owner(_existing(Path(settings.data_dir).absolute())))
            archive = Archive(place, "check", settings.node_id, 1, reserve)
            hung_disk.briefly(lambda: archive.begin().discard())
    except ArchiveError as problem:
        return str(problem)
    except OSError as problem:
        return f"{path}: {problem.strerror}"
    return None


def _existing(path: Path) -> Path:
    """Return ``path`` if it exists, or else its nearest existing ancestor."""
    return next(each for each in (path, *path.parents) if os.path.exists(each))


@define
class _Checks:
    settings: Settings
    reactor: Any
    warn: Callable[[str], object]
    problems: list[str] = field(factory=list, init=False)
    _running: Process | None = field(default=None, init=False)
    """The process of a node that is already running with these settings, if any."""

    def attempt(self, step: Callable[[], object]) -> None:
        """Run one startup step, and add any error to ``problems``."""
        try:
            step()
        except (DirectoryError, ValueError) as problem:
            self.problems.append(str(problem))
        except OSError as problem:
            self.problems.append(
                f"{problem.filename}: {problem.strerror}; check as root, or as the node's own user"
            )

    def certificates(self) -> None:
        security = secure(self.settings, self.reactor)
        # ValueError means that the node's address can't be advertised.  Ignore it here, because a
        # separate check reports that problem.
        with suppress(ValueError):
            for objection in objections(self.settings, security):
                (self.problems.append if objection.is_certain else self.warn)(objection.text)

    def open_data(self, path: Path, existing: Path) -> None:
        """Check that the data directory can be opened.

        If there is no data yet, check that a temporary data directory can be created instead.
        """
        holder = lock_holder(path / LOCK)
        if holder is not None and self._listens(holder, self.settings.endpoint):
            self._running = holder
        elif has_format_1(path):
            if problem := conversion_problem(path, self.settings.node_id):
                self.problems.append(problem)
            admin_token.read(path)
        elif exists(path / JOURNAL) or exists(path / DATABASE) or not is_dir(existing):
            open_data(self.settings).close()
            admin_token.read(path)
        else:
            require_original(self.settings)
            check_empty_start(self.settings)
            try:
                with TemporaryDirectory(prefix=".uring-check-", dir=existing) as new:
                    open_directory(new, self.settings.node_id, journal_bytes=1 << 20).close()
            except OSError as error:
                raise ValueError(
                    f"{path}: nothing can be written in {existing} ({error.strerror}); give this "
                    "user write permission, or name another --data-dir"
                ) from None

    def listen(self) -> None:
        """Check that all endpoints can be bound at the same time."""
        ports: list[IListeningPort] = []
        for endpoint in self.settings.endpoints:
            # Skip sockets from systemd's socket activation, which only the service itself receives.
            if endpoint.startswith("systemd:"):
                continue
            if self._running is None or not self._listens(self._running, endpoint):
                self.attempt(partial(self._listen, endpoint, ports))
        for port in ports:
            port.stopListening()

    def _listen(self, endpoint: str, ports: list[IListeningPort]) -> None:
        ports.append(listen(self.reactor, endpoint, Factory()))

    def _listens(self, process: Process, endpoint: str) -> bool:
        """Return whether ``process`` listens on ``endpoint``.

        If the listener's process can't be identified (its PID is 0), assume that it is ``process``.
        """
        address = listening(endpoint)
        if address is None:
            return True
        found = find_listener(*address)
        return found is not None and found.pid in (0, process.pid)
