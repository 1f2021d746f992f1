"""A ``RingRouter`` with one SQLite database for each tenant.  Each request writes one row."""

from __future__ import annotations

import asyncio
import os
import sqlite3
from contextlib import closing
from functools import cache
from pathlib import Path

from bench.routing.application import plain
from uring.integrations.asgi import FolderStorage, RingRouter

ROW_BYTES = 1000
INTERVAL_SECONDS = 10
"""A folder's default.  With a bucket's, a measurement would mostly wait."""
_UPDATE = f"""
UPDATE notes SET text = randomblob({ROW_BYTES})
WHERE rowid = 1 + abs(random()) % (SELECT max(rowid) FROM notes)
"""
_APPEND = f"INSERT INTO notes VALUES (randomblob({ROW_BYTES}))"


def _connect(path: Path) -> sqlite3.Connection:
    """A tenant's requests never overlap, and its vnode never moves."""
    return sqlite3.connect(path, timeout=20, isolation_level=None, check_same_thread=False)


def application() -> RingRouter:
    folder = Path(os.environ["FOLDER"])
    backup = os.environ["BACKUP"] or None
    storage = FolderStorage(folder / "vnodes", backup=backup, backup_interval=INTERVAL_SECONDS)
    reconnects = bool(os.environ["RECONNECTS"])
    kept_connection = cache(_connect)

    def write(vnode: int, tenant: str, statement: str) -> None:
        path = storage.path(vnode) / f"{tenant}.sqlite3"
        if reconnects:
            with closing(_connect(path)) as connection:
                connection.execute(statement)
        else:
            kept_connection(path).execute(statement)

    async def serve(scope, receive, send):
        if scope["type"] == "http" and scope["path"].startswith("/tenants/"):
            tenant, vnode = scope["path"].split("/")[2:]
            statement = _APPEND if scope["query_string"] == b"append" else _UPDATE
            await asyncio.to_thread(write, int(vnode), tenant, statement)
        await plain(scope, receive, send)

    return RingRouter(
        serve,
        os.environ["RING"],
        key="/tenants/{key}",
        storage=storage,
        worker=folder.name,
        directory=folder / "ring",
    )
