"""Makes S3's requests with obstore, which only this module imports."""

from __future__ import annotations

import errno
import math
import os
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, Literal

from obstore.store import S3Store

from uring.client.named_rings.backups.stores.bucket_errors import CONSOLE, explain
from uring.client.named_rings.backups.stores.bucket_settings import (
    endpoint_variable,
    read_client_options,
)
from uring.client.named_rings.errors import BucketError
from uring.client.named_rings.folders.tree import shown

if TYPE_CHECKING:
    from obstore.store import RetryConfig

SILENCE_SECONDS = 10
"""Two such timeouts must end before a worker takes its child for hanging."""
UPLOAD_SECONDS = 60
"""A store sends nothing during an upload, so its timeout is a multiple of this, by its size."""
SMALL_BYTES = 1 << 16
SLOWEST_RATE = 9000
"""In bytes per second.  A chunk gets two minutes."""
SLOWDOWN = 16
"""An upload may be this much slower than the link has recently been."""
TRANSFER_SECONDS = 3600
"""This only ends a download that trickles forever."""
RETRIES: RetryConfig = {
    "max_retries": 8,
    "retry_timeout": timedelta(seconds=12),
    "backoff": {
        "init_backoff": timedelta(milliseconds=50),
        "max_backoff": timedelta(seconds=1),
        "base": 3,
    },
}


class BucketClient:
    """The methods raise BucketError or FileNotFoundError."""

    def __init__(self, location: str) -> None:
        self._location = location
        self._connections: dict[float, S3Store] = {}
        """By their timeout, which obstore cannot set for a single request."""
        self._lock = threading.Lock()

    def list(self, folder: str) -> list[str]:
        with self._needing("s3:ListBucket"):
            found = self._s3.list_with_delimiter(folder or None)
        paths = [*found["common_prefixes"], *(each["path"] for each in found["objects"])]
        # Consoles and some tools store the folder itself as an empty object.
        return [each.rpartition("/")[2] for each in paths if each != folder]

    def get(self, name: str) -> tuple[bytes, float]:
        """Return the content, and the time of the upload."""
        # Without the second permission, S3 answers for a missing object with 403.
        permission = "s3:GetObject, and s3:ListBucket (with SSE-KMS, also kms:Decrypt)"
        with self._needing(permission, can_be_missing=True):
            reply = self._s3.get(name)
            # That would otherwise look like a damaged object.
            if not reply.meta["e_tag"] and "html" in reply.attributes.get("Content-Type", ""):
                raise BucketError(
                    f"{shown(self._location)} cannot be used: the reply is a web page; {CONSOLE}"
                )
            modified_at = reply.meta["last_modified"].timestamp()
            return bytes(reply.bytes()), modified_at

    def put(
        self, name: str, data: bytes, mode: Literal["create", "overwrite"], rate: float = 0
    ) -> None:
        """``rate`` is the link's recent bytes per second, if they are known."""
        with self._needing("s3:PutObject (with SSE-KMS, also kms:GenerateDataKey)"):
            connection = self._s3_with_timeout(_upload_seconds(len(data), rate))
            connection.put(name, data, mode=mode, use_multipart=False)

    def delete(self, name: str) -> None:
        with self._needing("s3:DeleteObject", can_be_missing=True):
            self._s3.delete(name)

    @property
    def _s3(self) -> S3Store:
        return self._s3_with_timeout(SILENCE_SECONDS)

    def _s3_with_timeout(self, silence: float) -> S3Store:
        with self._lock:
            if silence not in self._connections:
                self._connections[silence] = self._connect(silence)
            return self._connections[silence]

    def _connect(self, silence: float) -> S3Store:
        bucket, _, prefix = self._location.partition("//")[2].partition("/")
        options = read_client_options()
        options["read_timeout"] = timedelta(seconds=silence)
        options["connect_timeout"] = timedelta(seconds=SILENCE_SECONDS)
        options["timeout"] = timedelta(seconds=max(silence, TRANSFER_SECONDS))
        endpoint = os.environ.get(endpoint_variable())
        return S3Store(
            bucket,
            prefix=prefix or None,
            config={"endpoint": endpoint} if endpoint else None,
            disable_bulk_delete=True,  # some stores lack it
            client_options=options,
            retry_config=RETRIES,
        )

    @contextmanager
    def _needing(self, permission: str, can_be_missing: bool = False) -> Iterator[None]:
        try:
            yield
        except BucketError:
            raise
        except Exception as error:
            explained = explain(error, self._location, permission)
            # A missing bucket, or a proxy without its store, also answers with 404.
            if can_be_missing and explained.code == "NoSuchKey":
                raise FileNotFoundError(errno.ENOENT, "No such object") from None
            raise explained from None


def _upload_seconds(size: int, rate: float) -> float:
    """The timeouts double, so that there are only a few different ones."""
    if size <= SMALL_BYTES:
        return SILENCE_SECONDS
    needed = size / max(SLOWEST_RATE, rate / SLOWDOWN)
    return UPLOAD_SECONDS * 2.0 ** max(0, math.ceil(math.log2(needed / UPLOAD_SECONDS)))
