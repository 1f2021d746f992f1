"""Says what to do about a folder that the worker may not use."""

from __future__ import annotations

import errno
import os
import shlex
from collections.abc import Iterator
from contextlib import contextmanager

_DENIED = (errno.EACCES, errno.EPERM, errno.EROFS)


def is_denied(folder: str) -> bool:
    """Return whether this process may not read or write the folder.  A missing one is False."""
    try:
        os.stat(folder)
    except OSError as error:
        return error.errno in _DENIED
    is_effective = os.access in os.supports_effective_ids
    mode = os.R_OK | os.W_OK | os.X_OK
    return not os.access(folder, mode, effective_ids=is_effective) and os.path.exists(folder)


def permission_advice(folder: str) -> str:
    path = shlex.quote(folder)
    creation = "" if os.path.exists(folder) else f"mkdir -p {path} && "
    return (
        "the worker's user needs permission to reach, read and write its folder.  If the volume is "
        "read-only, mount it for writing.  Otherwise, run as root: "
        f"{creation}chown -RH {os.geteuid()} {path} && chmod -R u+rwX {path}"
    )


@contextmanager
def explaining_denial(folder: str | None) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if folder is None or error.errno not in _DENIED:
            raise
        raise OSError(error.errno, f"{error.strerror}: {permission_advice(folder)}") from error
