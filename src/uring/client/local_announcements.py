"""The files that describe a cluster of ``uring up``.  One counts only while it is locked."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import quote, unquote_to_bytes

from uring.client.transport.json_text import decode, encode


class LocalCluster(NamedTuple):
    """A cluster started by ``uring up``."""

    endpoints: tuple[str, ...]
    data: str
    """Its folder, which identifies it on any port."""
    ca: str | None = None
    token_file: str | None = None
    directory: Path | None = None
    """Where ``uring up`` was started.  Releases up to 0.12.0 do not announce it."""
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
    # Clients of 0.13.0 know the folder as it was spelled, but a deployment can change its links.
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
