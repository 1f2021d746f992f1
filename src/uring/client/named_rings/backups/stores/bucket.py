"""Keeps a backup in an S3 bucket, and publishes with a conditional PUT."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from http import HTTPStatus
from typing import TypeVar

from uring.client.named_rings.backups.records import CHUNK_BYTES
from uring.client.named_rings.backups.stores.base import Staging, Store
from uring.client.named_rings.backups.stores.bucket_client import BucketClient
from uring.client.named_rings.backups.stores.bucket_window import NARROWEST_BYTES, Stalled, Window
from uring.client.named_rings.errors import BucketError, Overtaken
from uring.client.named_rings.folders.tree import shown

T = TypeVar("T")
PRUNE_SECONDS = 600
REMEMBER_SECONDS = 3600
THREADS = 16
PAUSES = (0.05, 0.1, 0.2, 0.4, 0.8)
RETRY_SECONDS = 3.0
STALLED_RETRIES = 2
PROBE_NAME = ".probe"
_EXISTS = (HTTPStatus.PRECONDITION_FAILED, HTTPStatus.NOT_MODIFIED)


class BucketStore(Store):
    is_remote = True
    has_late_writes = True
    page_names = 1000
    advice = "check the URL and AWS_ENDPOINT_URL"

    def __init__(self, location: str, heartbeat: Callable[[], None]) -> None:
        super().__init__(location, heartbeat, THREADS)
        self.prune_seconds = PRUNE_SECONDS
        self.remember_seconds = REMEMBER_SECONDS
        self._client = BucketClient(location)
        # An upload shows no progress, so too many of them would be noticed only after a minute.
        self._uploads = Window(NARROWEST_BYTES)
        self._downloads = Window(THREADS * CHUNK_BYTES)
        self._is_probed = False

    def list(self, folder: str = "") -> list[str]:
        return _retry(lambda: self._client.list(folder))

    def read(self, name: str) -> bytes:
        # A whole restore would fail, whereas the next pass continues after a stalled upload.
        for _ in range(STALLED_RETRIES):
            with suppress(Stalled):
                return self._download(name)
        return self._download(name)

    def modified_at(self, name: str) -> float:
        return _retry(lambda: self._client.get(name))[1]

    def write(self, name: str, data: bytes) -> None:
        with _in_turn(self._uploads, name, len(data)) as rate:
            _retry(lambda: self._client.put(name, data, "overwrite", rate))

    def create(self, name: str, data: bytes) -> bool:
        with _in_turn(self._uploads, name, len(data)) as rate:
            # obstore does not repeat a conditional PUT after a timeout.
            return _retry(partial(self._try_create, name, data, rate), seconds=5 * RETRY_SECONDS)

    def delete(self, name: str) -> None:
        with suppress(FileNotFoundError):
            _retry(lambda: self._client.delete(name))

    def sync(self, folder: str) -> None:
        """A bucket's changes are durable once it has confirmed them."""

    def stage(self, folder: str, number: int) -> Staging:
        return BucketStaging(self, folder)

    def check_publishing(self) -> None:
        # The first PUT may be the one that creates the object.
        if not (self._is_probed or self._refuses_probe() or self._refuses_probe()):
            raise self._lacks_conditional_put("ignores")
        self._is_probed = True

    def _download(self, name: str) -> bytes:
        with _in_turn(self._downloads, name, CHUNK_BYTES):  # its real size is still unknown
            return _retry(lambda: self._client.get(name))[0]

    def _try_create(self, name: str, data: bytes, rate: float) -> bool:
        try:
            self._client.put(name, data, "create", rate)
        except BucketError as error:
            # The reply may be lost, and even a 412 can answer a repetition of our own PUT.
            with suppress(FileNotFoundError):
                return self.read(name) == data
            error.is_temporary |= error.status in _EXISTS
            raise
        return True

    def _refuses_probe(self) -> bool:
        content = b"uring checks that a conditional PUT cannot replace this object.\n"
        try:
            _retry(lambda: self._client.put(PROBE_NAME, content, "create"))
        except BucketError as error:
            if error.status in _EXISTS:
                return True
            if error.is_temporary:
                raise
            self.write(PROBE_NAME, content)  # if this fails too, the condition is not the cause
            raise self._lacks_conditional_put("rejects") from None
        return False

    def _lacks_conditional_put(self, verb: str) -> BucketError:
        return BucketError(
            f"the store of {shown(self.location)} {verb} a conditional PUT (If-None-Match), which "
            "keeps workers from overwriting each other; upgrade it, or use another store"
        )


class BucketStaging:
    """Chunks get their final names at once.  Only pruning deletes them, as others can use them."""

    _manifest: tuple[str, bytes]

    def __init__(self, store: BucketStore, folder: str) -> None:
        self._store = store
        self._folder = folder
        self._uploads: deque[Future[None]] = deque()

    def add_chunk(self, name: str, data: bytes) -> None:
        while self._uploads and self._uploads[0].done():
            self._uploads[0].result()
            self._uploads.popleft()
        upload = partial(self._store.write, f"{self._folder}/{name}", data)
        self._uploads.append(self._store.transfers.submit(upload))

    def add_manifest(self, name: str, data: bytes) -> None:
        self._manifest = f"{self._folder}/{name}", data

    def publish(self) -> None:
        for upload in self._uploads:
            self._store.transfers.result(upload)
        if not self._store.create(*self._manifest):
            raise Overtaken

    def discard(self) -> None:
        for upload in self._uploads:
            upload.cancel()


def _in_turn(window: Window, name: str, size: int) -> AbstractContextManager[float]:
    """The header and the progress files never wait, as the child sends no heartbeats meanwhile."""
    return window.transferring(size) if "/" in name else nullcontext(0)


def _retry(call: Callable[[], T], seconds: float = RETRY_SECONDS) -> T:
    """Repeat what obstore gives up at once, such as a 409.  Its own retries use up the time."""
    deadline = time.monotonic() + seconds
    for pause in PAUSES:
        try:
            return call()
        except BucketError as error:
            if not error.is_temporary or time.monotonic() >= deadline:
                raise
        time.sleep(pause)
    return call()
