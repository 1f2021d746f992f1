"""A new admin token for a cluster that has lost all others.

``uring recover --admin-token`` prints a new token, and stores its digest in a file in the data
directory.  When the node starts, it reads the file, adds the token through the log and removes the
file.  This gives nobody new rights: a user who can write to the data directory can change all data
anyway (docs/reference/security.md).  All other tokens remain, and the cluster stays protected.
"""

from __future__ import annotations

import os
import shlex
import stat
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Annotated

import msgspec
from attrs import define, field
from msgspec import Meta, Struct
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater
from twisted.logger import Logger

from uring.core.auth import tokens
from uring.core.auth.tokens import Token, digest, is_id
from uring.core.engine.interface import Engine
from uring.core.engine.requests import update
from uring.errors import UringError
from uring.raft_node.store.directory import has_data

FILE = "admin-token"
"""The name of the file in the data directory."""
RETRY_SECONDS = 1.0
FILE_BYTES_MAX = 4096


class TokenFileError(ValueError):
    """The file cannot be used; the text is one line that says what to do."""


class _Content(Struct, frozen=True, forbid_unknown_fields=True):
    id: str
    sha256: Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]


def create(data_dir: Path) -> str:
    """Create and return a token for the node in ``data_dir``.

    Raises TokenFileError, OSError.
    """
    if not has_data(data_dir):
        raise TokenFileError(f"{data_dir}: not a node's data directory; add --data-dir DIR")
    name, secret = tokens.new_id_and_secret()
    path = data_dir / FILE
    partial = data_dir / f"{FILE}.new"
    partial.unlink(missing_ok=True)
    descriptor = os.open(partial, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        owner = data_dir.stat()
        if os.geteuid() == 0:  # the node runs as the owner of its data
            os.fchown(descriptor, owner.st_uid, owner.st_gid)
        file.write(msgspec.json.encode(_Content(name, digest(secret).hex())))
        file.flush()
        os.fsync(descriptor)
    partial.rename(path)
    return f"{name}.{secret}"


def read(data_dir: Path) -> Token | None:
    """Return the token without its secret, None if there is no file.  Raises TokenFileError."""
    path = data_dir / FILE
    try:
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK)
        with os.fdopen(descriptor, "rb") as file:
            found = os.fstat(descriptor)
            is_ours = stat.S_ISREG(found.st_mode) and found.st_uid in (0, os.geteuid())
            if not is_ours or found.st_mode & 0o022:
                raise ValueError("other users can write to it")
            content = msgspec.json.decode(file.read(FILE_BYTES_MAX), type=_Content)
        if not is_id(content.id):
            raise ValueError("it contains no token ID")
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as problem:
        raise TokenFileError(
            f"{path}: {problem}; remove the file, or create it again: "
            f"uring recover --admin-token --id ID --data-dir {shlex.quote(str(path.parent))}"
        ) from None
    return Token(content.id, bytes.fromhex(content.sha256), "admin", name=tokens.RECOVERED)


@define
class TokenRecovery:
    """Adds the token to the cluster, and then removes the file."""

    _engine: Engine
    _clock: IReactorTime
    _path: Path
    """The file with the digest of the token."""
    _token: Token
    log: Logger = field(factory=lambda: Logger(namespace="uring.security"))

    def start(self) -> Deferred[None]:
        """Try until the token is added."""
        return Deferred.fromCoroutine(self._add())

    async def _add(self) -> None:
        file = str(self._path)
        last = ""
        while True:
            try:
                await update(self._engine, tokens.QUERY, partial(tokens.recover, token=self._token))
                break
            except UringError as error:
                if str(error) != last:
                    last = str(error)
                    self.log.warn("{file} waits: {reason}", file=file, reason=last)
            await deferLater(self._clock, RETRY_SECONDS)
        self.log.warn("added token {id} of role admin from {file}", id=self._token.id, file=file)
        with suppress(OSError):  # the next start will not add a second token
            self._path.unlink()
