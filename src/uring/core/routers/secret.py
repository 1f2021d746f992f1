"""Creates and reads the secret that a router's workers prove to each other."""

import os

from uring.core.auth.permissions import ROUTER_SECRETS
from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, write
from uring.core.keyspace.commands import Compare, Put, Range, Txn

_SECRET_BYTES = 32


async def read_or_create(engine: Engine, name: str) -> bytes:
    """Return the secret of the router ``name``.  Concurrent first calls get the same one."""
    key = ROUTER_SECRETS + name.encode()
    (found,) = await read(engine, Range(key))
    if not found.items:
        secret = os.urandom(_SECRET_BYTES)
        is_missing = Compare(key, "create", "=", 0)
        (result,) = await write(engine, Txn((is_missing,), (Put(key, secret),), (Range(key),)))
        if result.succeeded:
            return secret
        (found,) = result.results
    return bytes(found.items[0].value)
