"""The folder with the node's data and its token."""

import os
import shlex
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from attrs import frozen

from uring.cli.init.atomic_writes import keep_out_of_git, rewrite_file
from uring.cli.one_machine import backup_folder
from uring.client.local_cluster import NODE_DATA, TOKEN, UNFINISHED_DATA, assignment
from uring.utils.system.file_checks import exists
from uring.utils.system.file_locks import try_lock
from uring.utils.system.volumes import VOLUME_ENTRIES

PARENT_LOCK = "up.lock"
NODE_LOCK = "node.lock"
REFUSED = 78
"""The node's exit code if it refuses the folder's data, and no restart can help."""
_OLD_NODE_SECONDS = 15.0
"""How long a start waits for the node of a killed parent to exit."""
_POLL_SECONDS = 0.02


@frozen
class NodeFolder:
    """Its methods raise OSError, or ValueError with a message for the user."""

    path: Path

    @property
    def data(self) -> Path:
        return self.path / NODE_DATA

    @property
    def token_file(self) -> Path:
        return self.path / TOKEN

    @property
    def exists(self) -> bool:
        """Whether an earlier start, or ``uring restore``, has written to the folder."""
        return exists(self.path / PARENT_LOCK) or exists(self.data / "journal")

    @property
    def is_new(self) -> bool:
        return not exists(self.data)

    @property
    def recover_command(self) -> str:
        """The command that raises the node's fencing tokens above those of all other clusters."""
        return f"uring recover --id 1 --data-dir {shlex.quote(str(self.data))} --yes"

    def restore_command(self, source: Path | None = None) -> str:
        backups = shlex.quote(str(source or backup_folder.configured() or "BACKUP"))
        return f"{assignment(self.path)} uring restore {backups} --replace"

    def explain(self, error: OSError) -> str:
        """Return a message for an error of one of the other methods."""
        problem = f"{error.filename or self.path}: {error.strerror}"
        try:
            is_denied = isinstance(error, PermissionError) and exists(self.path)
        except OSError:
            return f"{problem}; run as the service's user, or let this user enter the folders above"
        if is_denied:
            return f"{problem}; run as the folder's owner.  {self._take_over()}"
        return f"{problem}; choose a writable --data-dir"

    def _take_over(self) -> str:
        path = shlex.quote(str(self.path))
        return (
            "If this is the service's folder, and it is meant to run as this user, run as root:\n"
            f"    chown -R {os.geteuid()}:{os.getegid()} {path} && chmod -R u+rwX {path}"
        )

    def node_lock(self) -> AbstractContextManager[int]:
        """Wait until no node has the folder, and yield the lock's descriptor."""
        return self._locked(NODE_LOCK, _OLD_NODE_SECONDS)

    @contextmanager
    def opened(self) -> Iterator[int]:
        """Create and lock the folder, and yield a descriptor that the node must keep open.

        There are two locks, so that a second start is refused immediately, whereas a start after a
        killed parent waits until the old node has released its files and its port.
        """
        self.path.mkdir(0o700, parents=True, exist_ok=True)
        self._refuse_other_files()
        with self._locked(PARENT_LOCK, 0), self.node_lock() as lock:
            keep_out_of_git(self.path)
            self._prepare_token()
            yield lock

    def _refuse_other_files(self) -> None:
        names = set(os.listdir(self.path)) - VOLUME_ENTRIES
        if names & {"raft-leveldb-1", "node-1"}:
            raise ValueError(
                f"{self.path} belongs to a three-node cluster; choose another --data-dir"
            )
        if "journal" in names and self.path == NodeFolder(self.path.parent).data:
            raise ValueError(
                f"{self.path} is only a part of the node's folder; name {self.path.parent} instead"
            )
        if "journal" in names and not self.exists:
            raise ValueError(
                f'{self.path} has a node\'s files, but "uring up" expects them in {self.data}; '
                f"move them there, as if they had been restored with --data-dir {self.data}"
            )
        if names == {NODE_DATA} and set(os.listdir(self.data)) <= VOLUME_ENTRIES:
            raise ValueError(
                f"{self.data} is empty; mount its disk.  To start empty, remove that folder, and "
                f"pass --allow-empty.  If its data is lost, restore it with: "
                f"{self.restore_command()}"
            )
        if names and not self.exists:
            raise ValueError(
                f"{self.path} is not empty (it has {min(names)}); choose a new or empty --data-dir"
            )
        if not os.access(self.path, os.W_OK):
            raise ValueError(
                f"{self.path} is read-only; make it writable, or choose another --data-dir"
            )

    @contextmanager
    def _locked(self, name: str, seconds: float) -> Iterator[int]:
        deadline = time.monotonic() + seconds
        with self._private_file(self.path / name) as descriptor:
            while not try_lock(descriptor):
                if time.monotonic() >= deadline:
                    raise ValueError(
                        f'{self.path} is in use: another "uring up" is already running there; '
                        'to share its node, run this command without "uring up", and with '
                        f"{assignment(self.path)}.  Otherwise, stop it, or choose another folder"
                    )
                time.sleep(_POLL_SECONDS)
            yield descriptor

    @contextmanager
    def _private_file(self, path: Path) -> Iterator[int]:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
        try:
            if os.fstat(descriptor).st_uid != os.geteuid():
                raise ValueError(
                    f"{path} belongs to another user; run as that user, or choose another "
                    f"--data-dir.  {self._take_over()}"
                )
            os.fchmod(descriptor, 0o600)
            yield descriptor
        finally:
            os.close(descriptor)

    def _prepare_token(self) -> None:
        with self._private_file(self.token_file) as descriptor:
            if os.fstat(descriptor).st_size:
                return
        # Imported here, because they load Twisted, which only the first start needs.
        from uring.core.auth.tokens import new_id_and_secret
        from uring.server.recovery import admin_token

        if not self.is_new:  # restored from a backup, or the token was deleted
            token = admin_token.create(self.data)
        else:
            (self.path / UNFINISHED_DATA).mkdir(0o700, exist_ok=True)
            token = ".".join(new_id_and_secret())
        rewrite_file(self.token_file, f"{token}\n".encode())
