"""A ``RingRouter`` that stores each request's ID in its key's SQLite file.

Every other key uses WAL mode.  With LEVELDB, a lifespan keeps a LevelDB open, which gets the IDs
as well.  FRAMEWORK is "fastapi" or "django", and with FAILING, no vnode can be loaded.
"""

import asyncio
import os
import sqlite3
from contextlib import asynccontextmanager, closing

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import JsonResponse
from django.urls import path
from fastapi import FastAPI, Request, WebSocket
from fastapi.responses import StreamingResponse

from tests.long.routers import RING
from uring.integrations.asgi import FolderStorage, RingRouter
from uring.raft_node.store.leveldb_binding import plyvel

WORKER = os.environ["WORKER"]


class FailingStorage(FolderStorage):
    async def load(self, vnode, piece):
        raise OSError("this storage always fails")


storage = (FailingStorage if "FAILING" in os.environ else FolderStorage)(f"{WORKER}/vnodes")


@asynccontextmanager
async def leveldb(owned):
    folder = str(storage.path(owned.vnode) / f"{owned.key}.leveldb")
    with closing(await asyncio.to_thread(plyvel.DB, folder, create_if_missing=True)) as db:
        yield db


def store(owned, request_id):
    file = storage.path(owned.vnode) / f"{owned.key}.sqlite3"
    with closing(sqlite3.connect(file, timeout=60)) as db:
        db.execute("PRAGMA synchronous = EXTRA")
        if int(owned.key.rpartition("-")[2]) % 2:
            db.execute("PRAGMA journal_mode = WAL")
        with db:
            db.execute("CREATE TABLE IF NOT EXISTS requests (id)")
            row = db.execute("INSERT INTO requests VALUES (?)", (request_id,)).lastrowid
    if owned.state is not None:
        owned.state.put(request_id.encode(), b"", sync=True)
    return {"id": request_id, "worker": WORKER, "is_first": row == 1}


api = FastAPI()


@api.post("/counters/{key}/add/{request_id}")
def add(request: Request, request_id: str):
    return store(request.state.owned, request_id)


@api.post("/leave")
async def leave():
    return {"has_left": await app.leave()}


@api.websocket("/counters/{key}")
async def name_worker(socket: WebSocket):
    await socket.accept()
    async for _ in socket.iter_text():
        await socket.send_text(WORKER)


@api.get("/counters/{key}")
async def stream():
    async def ticks():
        while True:
            yield b"tick\n"
            await asyncio.sleep(0.2)

    return StreamingResponse(ticks())


def add_in_django(request, key, request_id):
    return JsonResponse(store(request.scope["state"]["owned"], request_id))


async def leave_in_django(request):
    return JsonResponse(await leave())


urlpatterns = [
    path("counters/<key>/add/<request_id>", add_in_django),
    path("leave", leave_in_django),
]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])

app = RingRouter(
    get_asgi_application() if os.environ.get("FRAMEWORK") == "django" else api,
    RING,
    key="/counters/{key}",
    storage=storage,
    worker=WORKER,
    directory=f"{WORKER}/ring",
    lifespan=leveldb if "LEVELDB" in os.environ else None,
    ttl=float(os.environ.get("TTL", "10")),
    timeout=30,  # a restart on a loaded machine can take longer than the default
)
