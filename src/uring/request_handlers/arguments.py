"""Types of the arguments that clients send, with their limits.

msgspec checks them when it decodes a request.  A limit in bytes is checked here in characters, and
exactly by the state machine.
"""

from __future__ import annotations

from typing import Annotated, Any, Literal, TypeAlias

from msgspec import Meta, Struct

from uring.core.engine.interface import Engine
from uring.core.keyspace.commands import Command, Query
from uring.core.keyspace.limits import (
    KEY_BYTES_MAX,
    LEASE_TTL_MS_MAX,
    LEASE_TTL_MS_MIN,
    ONCE_KEY_BYTES_MAX,
    VALUE_BYTES_MAX,
)
from uring.errors import NotFound, UringError

_INT64_MAX = (1 << 63) - 1
PAGE_MAX = 1000
PAGE_BYTES = 1 << 20
"""A page of a list is encoded within a few milliseconds."""

Key: TypeAlias = Annotated[str, Meta(min_length=1, max_length=KEY_BYTES_MAX)]
Prefix: TypeAlias = Annotated[str, Meta(max_length=KEY_BYTES_MAX)]
Value: TypeAlias = Annotated[str, Meta(max_length=VALUE_BYTES_MAX)]
IdempotencyKey: TypeAlias = Annotated[str, Meta(min_length=1, max_length=ONCE_KEY_BYTES_MAX)]
Count: TypeAlias = Annotated[int, Meta(ge=1, le=PAGE_MAX)]
Id: TypeAlias = Annotated[int, Meta(ge=1, le=_INT64_MAX)]
Revision: TypeAlias = Annotated[int, Meta(ge=0, le=_INT64_MAX)]
LeaseId: TypeAlias = Annotated[int, Meta(ge=0, le=_INT64_MAX)]
Stamp: TypeAlias = Annotated[int, Meta(ge=1, le=_INT64_MAX)]
Number: TypeAlias = Annotated[int, Meta(ge=-_INT64_MAX - 1, le=_INT64_MAX)]
Ttl: TypeAlias = Annotated[float, Meta(ge=LEASE_TTL_MS_MIN / 1000, le=LEASE_TTL_MS_MAX / 1000)]
"""Seconds."""

Consistency: TypeAlias = Literal["linearizable", "stale"]

Outcome: TypeAlias = tuple[int, Any, UringError | None]
"""The status, the data, and the error if the request was refused."""


class Arguments(Struct, forbid_unknown_fields=True, frozen=True):
    """The body of a REST request.  On the WebSocket, there is a ``rid`` in addition."""


class Write(Arguments, frozen=True):
    """Arguments of one command."""

    def request(self) -> Command:
        raise NotImplementedError

    def outcome(self, result: Any) -> Outcome:
        """Return the outcome for a ``result`` that is no error."""
        raise NotImplementedError

    def size(self, result: Any) -> int:
        """Return the size of the values in the outcome, without the work of building it."""
        return 0

    def shows_old_values(self) -> bool:
        """Tell whether the outcome of a put has the value that it has replaced."""
        return True


class Read(Arguments, frozen=True):
    """Arguments of one query."""

    def request(self) -> Query:
        raise NotImplementedError

    def is_stale(self) -> bool:
        """Tell whether the node may answer at once from its own state."""
        return False

    def to_json(self, result: Any) -> Any:
        """Return the ``result`` for the client; None stands for 404."""
        raise NotImplementedError

    def size(self, result: Any) -> int:
        """See Write."""
        return 0

    def outcome(self, result: Any) -> Outcome:
        data = self.to_json(result)
        if data is None:
            return 404, None, NotFound("the key or lease does not exist")
        return 200, data, None


class Task(Arguments, frozen=True):
    """Arguments of a request that takes no command or query, or several."""

    async def run(self, engine: Engine) -> Outcome:
        raise NotImplementedError


class ReadingTask(Task, frozen=True):
    """A task that changes nothing.  If ``is_stale``, the node answers from its own state."""

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        raise NotImplementedError


class ChangingTask(Task, frozen=True):
    """A task that changes something.  ``idempotent_tasks.run_once`` runs it."""
