"""Notes in a folder with a SQLite database for each tenant, sharded among workers.

docs/guides/ring.md explains the code, and how to run it.
"""

import os
import sqlite3
from contextlib import closing

from fastapi import FastAPI, Request

from uring.integrations.asgi import FolderStorage, RingRouter

WORKER = os.environ["WORKER"]
storage = FolderStorage(f"{WORKER}/vnodes")
api = FastAPI()


def sync(path):
    """Make a file, or the names in a folder, survive a power failure."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


@api.post("/tenants/{tenant}/notes")
def add_note(request: Request, text: str):
    owned = request.state.owned
    folder = storage.path(owned.vnode) / str(owned.key)  # the key is an integer
    folder.mkdir(exist_ok=True)
    sync(folder.parent)
    with closing(sqlite3.connect(folder / "db.sqlite3")) as db, db:
        db.execute("PRAGMA synchronous = EXTRA")  # commits survive a power failure
        db.execute("CREATE TABLE IF NOT EXISTS notes (text)")
        db.execute("INSERT INTO notes VALUES (?)", (text,))
        return {"notes": db.execute("SELECT count(*) FROM notes").fetchone()[0]}


app = RingRouter(
    api,
    "tenants",
    key="/tenants/{key:int}",
    storage=storage,
    worker=WORKER,
    directory=f"{WORKER}/ring",
)
