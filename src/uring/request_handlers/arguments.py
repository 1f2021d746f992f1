"""Base classes for requests, and the field types that define their limits.

msgspec enforces the limits when it decodes a request.  It counts characters, so a limit in bytes is
only approximate here; the state machine checks the exact size.
"""

from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, Struct, UnsetType

from uring.core.engine.interface import Engine
from uring.core.keyspace.commands import Command, Query
from uring.core.keyspace.idempotency import RESULT_UNKNOWN
from uring.core.keyspace.limits import (
    KEY_BYTES_MAX,
    LEASE_TTL_MS_MAX,
    LEASE_TTL_MS_MIN,
    ONCE_KEY_BYTES_MAX,
    VALUE_BYTES_MAX,
)
from uring.errors import NotFound, OutcomeUnknown, UringError

_INT64_MAX = (1 << 63) - 1
PAGE_MAX = 1000
PAGE_BYTES = 1 << 20
"""The maximum size of one page of a listing, chosen so that a page encodes in milliseconds."""

type Key = Annotated[str, Meta(min_length=1, max_length=KEY_BYTES_MAX)]
type Prefix = Annotated[str, Meta(max_length=KEY_BYTES_MAX)]
type Value = Annotated[str, Meta(max_length=VALUE_BYTES_MAX)]
IdempotencyKey = Annotated[str, Meta(min_length=1, max_length=ONCE_KEY_BYTES_MAX)]
type Count = Annotated[int, Meta(ge=1, le=PAGE_MAX)]
type Id = Annotated[int, Meta(ge=1, le=_INT64_MAX)]
type Revision = Annotated[int, Meta(ge=0, le=_INT64_MAX)]
type LeaseId = Annotated[int, Meta(ge=0, le=_INT64_MAX)]
Stamp = Annotated[int, Meta(ge=1, le=_INT64_MAX)]
type Number = Annotated[int, Meta(ge=-_INT64_MAX - 1, le=_INT64_MAX)]
type Ttl = Annotated[float, Meta(ge=LEASE_TTL_MS_MIN / 1000, le=LEASE_TTL_MS_MAX / 1000)]
"""A lease's time to live, in seconds."""

type Consistency = Literal["linearizable", "stale"]

type Outcome = tuple[int, Any, UringError | None]
"""A request's HTTP status, its reply data, and the error if the request was rejected."""


class Arguments(Struct, forbid_unknown_fields=True, frozen=True):
    """The fields of a request body.  WebSocket messages add a request ID, ``rid``."""


class Write(Arguments, frozen=True):
    """A request that maps to a single engine command."""

    def request(self) -> Command:
        raise NotImplementedError

    def request_for(self, engine: Engine) -> Command:
        """Return the command to submit to ``engine``."""
        return self.request()

    def outcome(self, result: Any) -> Outcome:
        """Convert the engine's successful ``result`` to an outcome."""
        raise NotImplementedError

    def size(self, result: Any) -> int:
        """Return the total size in bytes of the reply's values, without building the reply."""
        return 0

    def shows_old_values(self) -> bool:
        """Return whether the reply to a put includes the key's previous value."""
        return True


class Read(Arguments, frozen=True):
    """A request that maps to a single engine query."""

    def request(self) -> Query:
        raise NotImplementedError

    def is_stale(self) -> bool:
        """Return whether the node may reply immediately from its own, possibly stale, state."""
        return False

    def to_json(self, result: Any) -> Any:
        """Convert the engine's ``result`` to reply data.  Returning None produces a 404."""
        raise NotImplementedError

    def size(self, result: Any) -> int:
        """Return the total size in bytes of the reply's values, without building the reply."""
        return 0

    def outcome(self, result: Any) -> Outcome:
        data = self.to_json(result)
        if data is None:
            return 404, None, NotFound("the key or lease does not exist")
        return 200, data, None


class Task(Arguments, frozen=True):
    """A request that runs as a coroutine, and so can make any number of engine calls."""

    async def run(self, engine: Engine) -> Outcome:
        raise NotImplementedError


class ReadingTask(Task, frozen=True):
    """A task that only reads.

    If ``is_stale`` is true, the task reads the node's local state, which may be out of date.
    """

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        raise NotImplementedError


class ChangingTask(Task, frozen=True):
    """A task that writes.  Run it with ``idempotent_tasks.run_once`` to make retries safe."""

    async def retried(self, engine: Engine) -> Outcome | None:
        """Return the outcome of a retry whose earlier attempt has already taken effect.

        The outcome must not report any work, because the retry does none, and the data may have
        changed in between.  Return None to reject the retry with a conflict.
        """
        raise OutcomeUnknown(RESULT_UNKNOWN.reason)


class ResumableTask(ChangingTask, frozen=True, kw_only=True):
    """A task whose retry must tell the data that an earlier attempt has missed from newer data."""

    began: int | UnsetType = UNSET
    """The revision at which the first attempt began.  Only a request with a key has one."""

    def subject(self) -> bytes:
        """Return the name of any key that the task may write."""
        raise NotImplementedError
