"""Recovery for a cluster whose admin tokens have all been lost.

``uring recover --admin-token`` prints a new token and writes its digest to a file in the data
directory.  On startup, the node reads the file, adds the token through the Raft log, and deletes
the file.  This grants no new privileges, because a user who can write to the data directory can
already change any data (docs/operations/security.md).  Existing tokens stay valid, and
authentication stays enabled.
"""

import os
import shlex
import stat
from contextlib import suppress
from functools import partial
from itertools import count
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
from uring.utils.system.durable_files import sync

FILE = "admin-token"
"""The name of the token file inside the data directory."""
RETRY_SECONDS = 1.0
FILE_BYTES_MAX = 4096


class TokenFileError(ValueError):
    """The token file is unusable.  The message is one line that says how to fix it."""


class _Content(Struct, frozen=True, forbid_unknown_fields=True):
    id: str
    sha256: Annotated[str, Meta(pattern="^[0-9a-f]{64}$")]


def create(data_dir: Path) -> str:
    """Generate an admin token, write its digest to ``data_dir``, and return the token.

    Raises TokenFileError if ``data_dir`` isn't a node's data directory, or OSError if the file
    can't be written.
    """
    if not has_data(data_dir):
        raise TokenFileError(f"{data_dir}: not a node's data directory; add --data-dir DIR")
    token = ".".join(tokens.new_id_and_secret())
    write(data_dir, token)
    return token


def write(data_dir: Path, token: str) -> None:
    """Have the node in ``data_dir`` accept ``token`` after its next start.  Raises OSError."""
    name, _, secret = token.partition(".")
    path = data_dir / FILE
    partial = data_dir / f"{FILE}.new"
    partial.unlink(missing_ok=True)
    descriptor = os.open(partial, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600)
    with os.fdopen(descriptor, "wb") as file:
        owner = data_dir.stat()
        # The node runs as the data directory's owner and must be able to read the file.
        if os.geteuid() == 0:
            os.fchown(descriptor, owner.st_uid, owner.st_gid)
        file.write(msgspec.json.encode(_Content(name, digest(secret).hex())))
        file.flush()
        sync(descriptor)
    partial.rename(path)


def read(data_dir: Path) -> Token | None:
    """Return the token (without its secret) from the token file, or None if there is no file.

    Raises TokenFileError if the file is invalid or other users can write to it.
    """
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
    """Adds the token from the token file to the cluster, then deletes the file."""

    _engine: Engine
    _clock: IReactorTime
    _path: Path
    """The path of the token file."""
    _token: Token
    log: Logger = field(factory=lambda: Logger(namespace="uring.security"))

    def start(self) -> Deferred[None]:
        """Add the token, retrying until the cluster accepts it."""
        return Deferred.fromCoroutine(self._add())

    async def _add(self) -> None:
        file = str(self._path)
        last = ""
        for attempt in count():
            try:
                await update(self._engine, tokens.QUERY, partial(tokens.recover, token=self._token))
                break
            except UringError as error:
                # The first attempt normally comes before the election.
                if attempt and str(error) != last:
                    last = str(error)
                    self.log.warn("cannot apply {file} yet: {reason}", file=file, reason=last)
            await deferLater(self._clock, RETRY_SECONDS)
        self.log.warn("added admin token {id} from {file}", id=self._token.id, file=file)
        # A leftover file is harmless: the next start won't add the same token twice.
        with suppress(OSError):
            self._path.unlink()
