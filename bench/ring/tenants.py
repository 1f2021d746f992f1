"""A ``RingRouter`` with one SQLite database for each tenant.  Each request writes one row."""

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
KEYED_ROW = f"randomblob({ROW_BYTES - 72}), hex(randomblob(18)), hex(randomblob(18))"
"""The values of a row with two keys, which are as long as a UUID's text."""
WRITES = {
    "": """
        UPDATE notes SET text = randomblob(length(text))
        WHERE rowid = 1 + abs(random()) % (SELECT max(rowid) FROM notes)
    """,
    "append": f"INSERT INTO notes (text) VALUES (randomblob({ROW_BYTES}))",
    "indexed": f"INSERT INTO notes VALUES ({KEYED_ROW})",
}
"""By the request's query string.  Only a large database has the columns for the last one."""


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
            statement = WRITES[scope["query_string"].decode()]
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
