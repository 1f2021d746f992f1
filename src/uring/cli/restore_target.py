"""Where ``uring restore`` puts a backup: in a data directory, or in a service's folder."""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from itertools import takewhile
from pathlib import Path

import click
from attrs import frozen

from uring.cli.one_machine.earlier_nodes import start_directories
from uring.cli.one_machine.folder import NODE_LOCK, PARENT_LOCK, NodeFolder
from uring.client.local_cluster import SERVICE_FOLDER, folders_of, named_folder
from uring.core.auth.tokens import is_id
from uring.raft_node.backup import hung_disk
from uring.raft_node.store.directory import JOURNAL, has_data
from uring.server.recovery.restore import Restored, check_target, restore_file
from uring.server.run_as_owner import as_owner
from uring.utils.inputs.addresses import without_scheme
from uring.utils.inputs.token_files import read_token
from uring.utils.system.file_checks import exists, is_dir
from uring.utils.system.file_locks import try_lock

_DEFAULT_FOLDER = Path(SERVICE_FOLDER)
_ANY_ADDRESS = "127.0.0.1:7481"
"""``uring up`` chooses a port at every start, and the node then corrects its address."""


@frozen
class NodeTarget:
    data: Path
    node_id: int
    address: str

    def restore(self, file: Path, replace: bool, progress: Callable[[int], None]) -> Restored:
        with _created_for_owner(self.data):
            return restore_file(
                file, self.data, self.node_id, self.address, progress, replace=replace
            )


@frozen
class ServiceTarget:
    """The node of ``uring up -- COMMAND``."""

    folder: NodeFolder

    @property
    def data(self) -> Path:
        return self.folder.data

    def restore(self, file: Path, replace: bool, progress: Callable[[int], None]) -> Restored:
        if not (self.folder.exists or exists(self.folder.token_file)):
            self._refuse_other_files()
        with (
            file.open("rb") as backup,  # the folder's owner may be unable to open root's file
            _created_for_owner(self.folder.path),
            as_owner(self.folder.path) as place,
            self._stopped(place),
        ):
            folder = NodeFolder(place)
            token = _token_of(folder)
            return restore_file(
                backup, folder.data, 1, _ANY_ADDRESS, progress, replace=replace, token=token
            )

    def _refuse_other_files(self) -> None:
        if has_data(self.folder.path):
            raise ValueError(
                f'{self.folder.path} is a node\'s data directory, not a folder of "uring up"; '
                "name it with --data-dir, and add --id 1 --advertise HOST:PORT"
            )
        if not is_dir(self.data):
            check_target(self.folder.path, replace=True)

    @contextmanager
    def _stopped(self, place: Path) -> Iterator[None]:
        """Hold the locks of ``uring up``.  The node's own lock is free while it is restarted."""
        with ExitStack() as stack:
            for name in (PARENT_LOCK, NODE_LOCK):
                descriptor = os.open(place / name, os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)
                stack.callback(os.close, descriptor)
                if not try_lock(descriptor):
                    raise ValueError(
                        f'{self.folder.path} is in use by a running "uring up", whose writes '
                        "would be lost; stop the service, and run this command again"
                    )
            yield


@contextmanager
def _created_for_owner(path: Path) -> Iterator[None]:
    """Create a missing folder, and remove it again if the block fails before it is used.

    Root does so as the owner of the parent, who is the likeliest user of the node.
    """
    path = Path(os.path.realpath(path))
    missing = list(takewhile(lambda each: not exists(each), (path, *path.parents)))
    try:
        if missing:
            parent = missing[-1].parent
            with as_owner(parent) as place:
                (place / path.relative_to(parent)).mkdir(0o700, parents=True, exist_ok=True)
        yield
    except BaseException:
        with suppress(OSError):
            for each in missing:
                each.rmdir()
        raise


def data_nearby(data: Path) -> Path | None:
    """Return another node's data that the user may have meant by ``data``, which has none."""

    def search() -> Path | None:
        above = next(each for each in path.parents if exists(each))
        # A typing error is in the first name that does not exist.
        rest = path.relative_to(above).parts[1:]
        similar = (each.joinpath(*rest) for each in sorted(above.iterdir()))
        services = (NodeFolder(each).data for each in folders_of(*start_directories()))
        candidates = (each for each in (*services, *similar) if os.path.exists(each / JOURNAL))
        return next((each for each in candidates if each.resolve() != path.resolve()), None)

    path = data.absolute()
    with suppress(OSError):
        return hung_disk.briefly(search)  # the neighbours may include a share
    return None


def find_target(
    data_dir: Path | None, node_id: int | None, advertise: str | None
) -> NodeTarget | ServiceTarget:
    """Interpret the options of ``uring restore``.  Raises UsageError."""
    folder = _service_folder(data_dir, names_node=node_id is not None or advertise is not None)
    if folder is not None:
        if node_id not in (None, 1):
            raise click.UsageError(f'the node of "uring up" in {folder} has the ID 1; omit --id')
        return ServiceTarget(NodeFolder(folder))
    if node_id is None or advertise is None:
        raise click.UsageError(
            'name the new node: --id 1 --advertise HOST:PORT, or for "uring up", set URING_NODE_DIR'
        )
    directory = data_dir or Path(f"raft-leveldb-{node_id}")
    return NodeTarget(directory, node_id, without_scheme(advertise))


def _service_folder(data_dir: Path | None, names_node: bool) -> Path | None:
    if data_dir is None:
        is_here = not names_node and _has_served(_DEFAULT_FOLDER)
        return named_folder() or (_DEFAULT_FOLDER if is_here else None)
    named = named_folder()
    if _has_served(data_dir) or (named and named.resolve() == data_dir.resolve()):
        return data_dir
    folder = data_dir.parent if NodeFolder(data_dir.parent).data == data_dir else data_dir
    is_lost = not (names_node or has_data(data_dir))
    return folder if is_lost or _has_served(folder) else None


def _has_served(folder: Path) -> bool:
    return exists(folder / PARENT_LOCK)


def _token_of(folder: NodeFolder) -> str | None:
    """Return the token that the service's programs use.  ``uring up`` replaces a missing one."""
    with suppress(ValueError):
        token = read_token(str(folder.token_file), str(folder.token_file))
        if is_id(token.partition(".")[0]):
            return token
    return None
