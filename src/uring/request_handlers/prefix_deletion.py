"""The request that deletes all keys with a prefix."""

from typing import Annotated

from msgspec import Meta

from uring.core.auth.permissions import Permission
from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, write
from uring.core.keyspace.commands import DeleteRange, Range, Txn
from uring.core.keyspace.keys import after
from uring.core.keyspace.limits import DELETED_KEYS_MAX
from uring.errors import BadRequest, TooLarge
from uring.request_handlers.arguments import ChangingTask, Outcome, Prefix
from uring.request_handlers.encoding.values import key_name

BYTES_MAX = 16 << 20
"""The most that one request deletes: half of a transaction's limit, since keys can grow."""


class DeletePrefix(ChangingTask, frozen=True):
    """Delete the keys that start with ``prefix`` atomically, or only the first ``limit``."""

    prefix: Prefix
    limit: Annotated[int, Meta(ge=1, le=DELETED_KEYS_MAX)] | None = None

    async def run(self, engine: Engine) -> Outcome:
        if not self.prefix:
            raise BadRequest("the prefix must not be empty, because it would delete every key")
        start = key_name(self.prefix)
        end = after(start)
        engine.require(Permission("write", ((start, end),)))
        (page,) = await read(engine, Range(start, end, self.limit or DELETED_KEYS_MAX, BYTES_MAX))
        if page.more and self.limit is None:
            raise TooLarge(
                f"nothing was deleted, because this prefix has more than {DELETED_KEYS_MAX} keys "
                f"or {BYTES_MAX >> 20} MiB; send limit=1000, and repeat that while more is true"
            )
        if page.more:
            end = page.items[-1].name + b"\0"
        (done,) = await write(engine, Txn((), (DeleteRange(start, end),)))
        return 200, {"deleted": len(done.results[0].previous), "more": page.more}, None

    async def retried(self, engine: Engine) -> Outcome:
        start = key_name(self.prefix)
        (page,) = await read(engine, Range(start, after(start), 1, keys_only=True))
        # Without a limit, the earlier attempt has deleted all keys, so any others are newer.
        return 200, {"deleted": 0, "more": self.limit is not None and bool(page.items)}, None
