"""Downloads a vnode's files from the backup, for a recovery or a rollback."""

import os
import secrets
import time
from concurrent.futures import Future
from contextlib import suppress
from functools import partial

from uring.client.named_rings.errors import BackupError, BucketError, shown
from uring.client.named_rings.storage import Load
from uring.client.ring_files.backups.child_process.identity import Identity
from uring.client.ring_files.backups.shared.format import Header, read_header
from uring.client.ring_files.backups.shared.messages import Done, Download, Identified
from uring.client.ring_files.backups.shared.options import Patterns
from uring.client.ring_files.backups.shared.restoring import Reader
from uring.client.ring_files.backups.shared.stores import Store
from uring.client.ring_files.folders.files import remove_folder
from uring.client.ring_files.folders.swapping import PREFETCHED_NAME, Swap

PREFETCHED_VNODES = 12
PREFETCHED_CHUNKS = 64
"""A vnode is downloaded ahead of its turn only if it has at most this many chunks."""
OUTAGE_SECONDS = 20.0
"""How long a new worker retries reading the backup's header while the bucket is failing."""
_TAKEOVER_POLLS = 40
_POLL_SECONDS = 0.05


class Downloader:
    def __init__(self, store: Store, root: str, identity: Identity) -> None:
        self._store = store
        self._root = root
        self._identity = identity
        self._reader: Reader | None = None
        self._polls_left = _TAKEOVER_POLLS
        self._prefetches: dict[Load, Future[str]] = {}
        """The downloads begun in advance.  Each results in the folder with its files, or ""."""

    def identify(self) -> Identified:
        deadline = time.monotonic() + OUTAGE_SECONDS
        while True:
            try:
                return Identified(read_header(self._store))
            except BucketError as error:
                if not error.is_temporary or time.monotonic() >= deadline:
                    raise

    def download(self, request: Download) -> Done:
        load = request.load
        tasks = self._store.tasks
        target = str(Swap(self._root, load.vnode).new_files)
        prefetch = self._prefetches.pop(load, None)
        reader = self._reader if prefetch and self._reader else self._open(request)
        if self._store.is_remote:
            self._plan_prefetches(reader, request)
        if prefetch and (folder := tasks.result(prefetch)):
            os.replace(folder, target)
        else:
            tasks.run(partial(reader.download, load.vnode, load.order, target, request.patterns))
        return Done()

    def _plan_prefetches(self, reader: Reader, request: Download) -> None:
        """Download the upcoming vnodes in parallel.  One at a time would leave the network idle."""
        wanted = [each for each in request.upcoming if each.order.backup == reader.backup.header.id]
        for load in self._prefetches.keys() - set(wanted):
            self._prefetches.pop(load).add_done_callback(_discard)
        for load in wanted[:PREFETCHED_VNODES]:
            if load not in self._prefetches:
                prefetch = partial(self._prefetch, reader, load, request.patterns)
                self._prefetches[load] = self._store.tasks.submit(prefetch)

    def _prefetch(self, reader: Reader, load: Load, groups: Patterns) -> str:
        folder = os.path.join(self._root, PREFETCHED_NAME, secrets.token_hex(8))
        with suppress(BackupError, OSError):  # the vnode's own download reports it
            manifest = reader.read_ordered(load.vnode, load.order, groups)
            if sum(len(each.chunks) for each in manifest.entries.values()) <= PREFETCHED_CHUNKS:
                with suppress(FileExistsError):
                    os.mkdir(os.path.dirname(folder), 0o700)
                os.mkdir(folder)
                reader.write_ordered(manifest, load.order, folder)
                return folder
        remove_folder(folder)
        return ""

    def _open(self, request: Download) -> Reader:
        location = shown(self._store.location)
        found = self._read_header(request)
        if self._reader is None or self._reader.backup.header != found:
            self._reader = Reader(self._store, request.ring, None)
        header = self._reader.backup.header
        if header.id != request.load.order.backup:
            raise BackupError(
                f"{location} is not the backup that the command has read; make that one this "
                "worker's backup="
            )
        if not header.lineages & request.lineages:
            raise BackupError(
                f"{location} still belongs to the earlier ring.  If it is an older copy than the "
                "command has read, correct this worker's backup=.  Otherwise, run the command with "
                "--everything again, on this very backup"
            )
        self._identity.forget_other(header)
        return self._reader

    def _read_header(self, request: Download) -> Header | None:
        """Return the backup's header.  If it names an earlier ring, wait briefly for an update."""
        # ``recover --everything`` may be about to write that update.
        while True:
            header = read_header(self._store)
            if header is None or header.lineages & request.lineages or not self._polls_left:
                return header
            self._polls_left -= 1
            time.sleep(_POLL_SECONDS)


def _discard(prefetch: Future[str]) -> None:
    if folder := prefetch.result():
        remove_folder(folder)
