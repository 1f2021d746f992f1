"""Calls that ignore their disconnect or write in threads, behind a router with default options.

ROUTER is "Router" or "RingRouter".  The latest release runs this service, too.
"""

import asyncio
import hashlib
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, asynccontextmanager, suppress
from pathlib import Path
from uuid import uuid4

from django.conf import settings
from django.core.asgi import get_asgi_application
from django.http import JsonResponse
from django.urls import path
from fastapi import APIRouter, BackgroundTasks, FastAPI, Request, Response, WebSocket
from fastapi.responses import StreamingResponse

import uring
from tests.long.routers import RING
from tests.long.routers.journal import note, noting
from uring.integrations.asgi import FolderStorage, RingRouter, Router

WORKER = os.environ["WORKER"]
IS_RING = os.environ["ROUTER"] == "RingRouter"
CLEANUP_SECONDS = 4
"""Longer than the grace, and shorter than what a stop leaves to a socket."""
TICK_SECONDS = 0.25
_executed = os.open("executed", os.O_WRONLY | os.O_CREAT | os.O_APPEND)


class NotingStorage(FolderStorage):
    async def dump(self, vnode):
        with noting("dump", id=uuid4().hex, vnode=vnode):
            async with aclosing(super().dump(vnode)) as pieces:
                async for piece in pieces:
                    yield piece


storage = NotingStorage(f"{WORKER}/vnodes")


@asynccontextmanager
async def with_many_threads(app):
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(64))
    yield


@asynccontextmanager
async def noted_key(owned):
    ownership = uuid4().hex
    note("enter", id=ownership, key=owned.key)
    yield
    note("exit", id=ownership, key=owned.key, is_held=owned.is_held)


api = FastAPI(lifespan=with_many_threads)
keyed = APIRouter(prefix="/counters/{key}")

# -- calls that cooperate --------------------------------------------------------------------------


@api.get("/ping")
async def ping():
    return {}


@api.post("/leave")
async def leave():
    return {"has_left": await app.leave()}


@keyed.post("/add/{request_id}")
@keyed.post("")
async def describe(request: Request):
    return {
        "worker": WORKER,
        "package": str(Path(uring.__file__).resolve().parent),
        "vnode": request.state.owned.vnode if IS_RING else None,
        "digest": hashlib.sha256(await request.body()).hexdigest(),
    }


@keyed.websocket("/echo/{request_id}")
async def echo(socket: WebSocket):
    await socket.accept()
    async for text in socket.iter_text():
        await socket.send_text(text)


@keyed.get("/lines/{request_id}")
async def lines(seconds: float):
    async def numbers():
        for number in range(round(seconds / TICK_SECONDS)):
            yield f"{number}\n"
            await asyncio.sleep(TICK_SECONDS)

    return StreamingResponse(numbers())


# -- calls that ignore their disconnect ------------------------------------------------------------


@keyed.websocket("/queue-socket/{request_id}")
async def queue_socket(socket: WebSocket):
    await socket.accept()
    await asyncio.Queue().get()


@keyed.websocket("/split-socket/{request_id}")
async def split_socket(socket: WebSocket):
    async def read():
        async for _ in socket.iter_text():
            pass

    await socket.accept()
    await asyncio.gather(read(), asyncio.Queue().get())


@keyed.websocket("/cleanup-socket/{request_id}")
async def cleanup_socket(socket: WebSocket, request_id: str):
    try:
        await echo(socket)
    finally:
        note("cleanup", id=request_id)
        await asyncio.sleep(CLEANUP_SECONDS)
        note("cleanup over", id=request_id)


@keyed.get("/poll/{request_id}")
async def poll():
    await asyncio.Queue().get()


class Endless(Response):
    async def __call__(self, scope, receive, send):
        headers = [(b"content-type", self.media_type.encode())]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        while True:
            with suppress(OSError):
                await send({"type": "http.response.body", "body": b":\n\n", "more_body": True})
            await asyncio.sleep(TICK_SECONDS)


@keyed.get("/events/{request_id}")
async def events():
    return Endless(media_type="text/event-stream")


@keyed.get("/download/{request_id}")
async def download():
    return Endless(media_type="application/octet-stream")


# -- threads ---------------------------------------------------------------------------------------


def write(owned, request_id, seconds):
    """Append to a file of the key for ``seconds``.  The last line is "done"."""
    vnode = owned.vnode if IS_RING else None
    folder = storage.path(vnode) if IS_RING else Path()
    deadline = time.monotonic() + seconds
    with (
        noting("write", id=request_id, key=owned.key, vnode=vnode),
        (folder / f"{request_id}.written").open("a", buffering=1) as file,
    ):
        while time.monotonic() < deadline:
            file.write("more\n")
            note("wrote", id=request_id)
            time.sleep(TICK_SECONDS)
        file.write("done\n")


@keyed.api_route("/def/{request_id}", methods=["GET", "POST"])
def in_def(request: Request, request_id: str, seconds: float):
    write(request.state.owned, request_id, seconds)


@keyed.api_route("/to-thread/{request_id}", methods=["GET", "POST"])
async def in_to_thread(request: Request, request_id: str, seconds: float):
    await asyncio.to_thread(write, request.state.owned, request_id, seconds)


@keyed.api_route("/executor/{request_id}", methods=["GET", "POST"])
async def in_executor(request: Request, request_id: str, seconds: float):
    loop = asyncio.get_running_loop()
    await loop.run_in_executor(None, write, request.state.owned, request_id, seconds)


async def task(owned, request_id, seconds):
    await asyncio.to_thread(write, owned, request_id, seconds)
    note("task over", id=request_id)


@keyed.post("/spawn/{request_id}")
async def spawn(request: Request, request_id: str, seconds: float):
    owned = request.state.owned
    owned.spawn(task(owned, request_id, seconds))


@keyed.post("/background/{request_id}")
async def background(request: Request, request_id: str, seconds: float, tasks: BackgroundTasks):
    tasks.add_task(write, request.state.owned, request_id, seconds)
    tasks.add_task(note, "task over", id=request_id)


def in_django(request, key, request_id):
    write(request.scope["state"]["owned"], request_id, float(request.GET["seconds"]))
    return JsonResponse({})


# -- the application -------------------------------------------------------------------------------

api.include_router(keyed)
urlpatterns = [path("counters/<key>/django/<request_id>", in_django)]
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"])
django = get_asgi_application()


async def both(scope, receive, send):
    match scope.get("path", "").split("/"):
        case ["", "counters", _, view, request_id]:
            os.write(_executed, f"{request_id}\n".encode())
            await (django if view == "django" else api)(scope, receive, send)
        case _:
            await api(scope, receive, send)


_options = {"key": "/counters/{key}", "lifespan": noted_key}
if IS_RING:
    directory = f"{WORKER}/ring"
    app = RingRouter(both, RING, storage=storage, worker=WORKER, directory=directory, **_options)
else:
    app = Router(both, "counters", **_options)
