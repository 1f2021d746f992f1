"""The process of the node that ``node.py`` starts.

Its stdin is a socket to the parent.  It sends a byte there once it serves, and one for each byte
that it receives.  It stops when the socket closes.  Signals stay blocked, so that it outlives the
command's shutdown.
"""

import gc
import os
import shlex
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from threading import Thread
from typing import Any, cast

from attrs import evolve
from twisted.internet.interfaces import IListeningPort
from twisted.internet.protocol import Factory
from twisted.logger import ILogObserver, LogEvent, LogLevel, globalLogBeginner
from twisted.python.usage import UsageError

from uring.cli.one_machine import backup_folder, replaced_cluster
from uring.cli.one_machine.folder import REFUSED, NodeFolder
from uring.core.auth.tokens import digest, is_id
from uring.raft_node.backup import hung_disk
from uring.raft_node.backup.schedule import PeriodicBackups
from uring.raft_node.node import Node
from uring.raft_node.peers.address import BACKLOG, format_address
from uring.raft_node.store.directory import has_data
from uring.raft_node.store.disk_thread import DiskThread
from uring.raft_node.store.failures import DirectoryDamaged, DirectoryError, DirectoryOutdated
from uring.server.log_format import text_line
from uring.server.options import Options, Settings
from uring.server.process import STOP_SECONDS, NodeProcess, configure_process
from uring.server.recovery import admin_token, new_cluster
from uring.server.recovery.data_replacement import require_no_restore
from uring.server.recovery.moved_member import AddressChanged
from uring.server.recovery.replaced_files import mark, require_original
from uring.server.watchdog import exit_after
from uring.utils.inputs.token_files import read_token
from uring.utils.system.file_checks import exists

_POLL_SECONDS = 0.01
_STORE_SECONDS = 5.0
"""How long the command waits for the first token to be stored, which a full disk can prevent."""


class SoleNode(NodeProcess):
    def __init__(self, folder: NodeFolder, listener: socket.socket, reactor: Any) -> None:
        self._folder = folder
        self._listener = listener
        self._token = read_token(str(folder.token_file), str(folder.token_file))
        super().__init__(self._read_settings(), reactor)

    def _read_settings(self) -> Settings:
        token_id, _, secret = self._token.partition(".")
        if not is_id(token_id):
            raise ValueError(
                f"{self._folder.token_file} does not have a token; delete the file to get a new one"
            )
        options = Options()
        options.parseOptions(
            [
                f"--endpoint={format_address(*self._listener.getsockname())}",
                f"--data-dir={self._folder.data}",
                f"--initial-token={token_id}:{digest(secret).hex()}",
            ]
        )
        return evolve(options.settings, command="")

    def _open(self) -> None:
        with _final_refusals():
            try:
                super()._open()
            except AddressChanged:
                raise DirectoryError(self._several_nodes) from None
            replaced_cluster.require_latest(self._directory, self._folder, self.data_alias)

    @property
    def _several_nodes(self) -> str:
        return f"{self._folder.data} belongs to a cluster of several nodes"

    def _listen_on(self, endpoint: str, factory: Factory) -> IListeningPort:
        with self._listener as listener:
            listener.setblocking(False)
            port: IListeningPort = self.reactor.adoptStreamPort(
                listener.fileno(), listener.family, factory
            )
            listener.listen(BACKLOG)  # Twisted has set its own, short one
        return port

    def _create_backups(self, path: Path, node: Node, thread: DiskThread) -> PeriodicBackups:
        backups = super()._create_backups(path, node, thread)
        # This also runs before each backup, because the folder may be created or mounted later.
        backups.wait_for_disk = partial(backup_folder.remember, path)
        hung_disk.begin(backups.wait_for_disk)
        return backups

    def report_when_ready(self) -> None:
        access = self.node.engine.access
        is_adding_token = not access.revision or (self._folder.data / admin_token.FILE).exists()
        is_current = self.node.engine.is_current()
        if self.node.raft.conf_state.voters != (self.settings.node_id,):
            self.fail_stop(self._several_nodes)
        elif is_current and access.find(self._token) and not self._is_storing_token():
            replaced_cluster.remember(self._directory, self._folder, self.data_alias)
            _answer_parent()
        elif is_current and not is_adding_token:
            self.fail_stop(_unknown_token(self._folder))
        else:
            self.reactor.callLater(_POLL_SECONDS, self.report_when_ready)

    def _is_storing_token(self) -> bool:
        """A quick command would otherwise leave data that accepts another first token, or none."""
        is_overdue = self.reactor.seconds() >= self._started_at + _STORE_SECONDS
        return not (self.node.engine.access.revision or is_overdue)

    def stop_with_parent(self) -> None:
        with suppress(OSError):
            while os.read(0, 1):
                self.reactor.callFromThread(_answer_parent)
        self.reactor.callFromThread(self._stop_reactor)
        exit_after(STOP_SECONDS, 1)


@contextmanager
def _final_refusals() -> Iterator[None]:
    """Keep the parent from retrying.  It does retry for missing files, which may soon be back."""
    try:
        yield
    except (DirectoryDamaged, DirectoryOutdated) as refusal:
        with suppress(OSError):  # the terminal may be gone
            print(f"uring: {refusal}", file=sys.stderr)
        sys.exit(REFUSED)  # only its parent sees this code, which is not one of the command's


def _answer_parent() -> None:
    with suppress(OSError):  # the parent has exited
        os.write(0, b"r")


def _show_warning(event: LogEvent) -> None:
    if event.get("log_level", LogLevel.info) >= LogLevel.warn:
        with suppress(OSError):  # the terminal may be gone
            os.write(2, f"uring: node: {text_line(event)}".encode())


def _unknown_token(folder: NodeFolder) -> str:
    return (
        f"{folder.data} may be another node's data, because it does not know the token in "
        f"{folder.token_file}.  The service would then run without its own keys, jobs and rings.  "
        "If you still have its own data, put it back, or mount the right disk.  If that is lost, "
        f'run "{folder.restore_command()}".  Only if this is the right data, and its token was '
        f'removed or replaced, get a new one: run "rm {shlex.quote(str(folder.token_file))}"'
    )


def _require_data(folder: NodeFolder, advice: str) -> None:
    if not has_data(folder.data):
        require_no_restore(folder.data)
        raise ValueError(
            f"{folder.data} has lost its data; {advice} with: {folder.restore_command()}"
        )


def _require_files(folder: NodeFolder, is_replaced: bool) -> None:
    """Check, before a restart, what may have happened to the folder under the running service."""
    _require_data(
        folder,
        "it was unmounted, moved or deleted while the service was running.  Mount its disk, or put "
        "it back.  If it is gone for good, stop the service, and restore it",
    )
    if is_replaced:
        mark(folder.data, backup_folder.configured(), is_alone=True)
    if not exists(folder.token_file):
        raise ValueError(
            f"{folder.token_file} was deleted while the service was running; restart "
            '"uring up", which creates a new token'
        )


def main(folder: NodeFolder, listener: socket.socket, mode: str, alias: NodeFolder) -> None:
    from twisted.internet import reactor

    gc.freeze()
    configure_process(reactor)
    globalLogBeginner.beginLoggingTo([cast(ILogObserver, _show_warning)], redirectStandardIO=False)
    try:
        if mode != "create":
            _require_files(folder, is_replaced=mode == "replaced")
        node = SoleNode(folder, listener, reactor)
        Thread(target=node.stop_with_parent, daemon=True).start()
        if mode == "create" and folder.is_new:
            settings = node.settings
            size = settings.journal_mb << 20
            new_cluster.create(folder.data, settings.node_id, settings.endpoint, size)
        _require_data(folder, "put it back, or restore it")
        node.data_alias = alias.data
        with _final_refusals():
            require_original(evolve(node.settings, data_dir=str(alias.data)))
    except PermissionError as problem:
        raise SystemExit(f"uring: {folder.explain(problem)}") from None
    except (DirectoryError, OSError, UsageError, ValueError) as problem:
        raise SystemExit(f"uring: {problem}") from None
    node.startService()
    node.reactor.addSystemEventTrigger("before", "shutdown", node.stopService)
    node.reactor.callLater(0, node.report_when_ready)
    node.reactor.run()


if __name__ == "__main__":
    path, descriptor, mode, alias = sys.argv[1:]
    main(
        NodeFolder(Path(path)),
        socket.socket(fileno=int(descriptor)),
        mode,
        NodeFolder(Path(alias)),
    )
