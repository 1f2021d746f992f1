"""The service of ``worker.py`` with asyncio.  Its first argument is "join" or "router"."""

import asyncio
import json
import logging
import sys
from contextlib import asynccontextmanager, nullcontext
from functools import cache
from itertools import count

import uvicorn
from starlette.applications import Starlette
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from tests.long.backups import RING, breakpoints
from tests.long.backups.tenants import TENANTS, Tenant
from tests.long.backups.worker import Actions
from uring.client import sync
from uring.client.asyncio import Client, Conflict, LockLost, NotOwner, Unavailable
from uring.integrations.asgi import FolderStorage, RingRouter


def _tenant_of(text):
    vnode, kind = text.split("/")[-2:]
    return Tenant(int(vnode), kind)


def _find_keys():
    """Return a key for each tenant that hashes to its vnode."""
    with sync.Client() as client:
        ring = client.ring(RING)
        return {
            it: next(f"{n}/{it}" for n in count() if ring.number(f"{n}/{it}") == it.vnode)
            for it in TENANTS
        }


def _application(name, actions, joined, serving):
    @asynccontextmanager
    async def lifespan(app):
        async with joined():
            print(f"{name} has joined")
            yield

    async def serve(request):
        tenant = _tenant_of(request.url.path)
        arguments = request.path_params["action"], tenant, await request.json()
        try:
            async with serving(tenant.vnode):
                commits = await asyncio.to_thread(actions.run, *arguments)
        except NotOwner as error:
            return RedirectResponse(error.owner.value + request.url.path)
        except Unavailable, LockLost, Conflict:
            return Response(status_code=503)
        actions.journal.acknowledge(commits)
        return Response()

    route = Route("/{action}/{vnode}/{kind}", serve, methods=["POST"])
    return Starlette(routes=[route], lifespan=lifespan)


def _with_join(actions, storage, **options):
    @cache
    def worker():
        return Client().ring(RING).join(storage, **options)

    return _application(options["worker"], actions, worker, lambda it: worker().serving(vnode=it))


def _with_router(actions, storage, **options):
    keys = _find_keys()

    def key_of(scope):
        return keys[_tenant_of(scope["path"])]

    @asynccontextmanager
    async def save_at_end(owned):
        tenant = _tenant_of(owned.key)
        files = tenant.files(storage.path(tenant.vnode).parent)
        with files.opened():
            yield
        if owned.is_held:
            commits = await asyncio.to_thread(actions.run, "write", tenant, {"seconds": 0.2})
            actions.journal.acknowledge(commits)
            print(f"saved {tenant}.")

    app = _application(options["worker"], actions, nullcontext, nullcontext)
    return RingRouter(app, RING, key=key_of, storage=storage, lifespan=save_at_end, **options)


def main(kind, name, disk, port, ttl, storage_options):
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    breakpoints.install()
    storage = FolderStorage(f"{disk}/vnodes", **json.loads(storage_options))
    actions = Actions(disk, storage)
    options = {"worker": name, "directory": f"{disk}/ring", "ttl": float(ttl)}
    if kind == "router":
        app = _with_router(actions, storage, **options)
    else:
        app = _with_join(actions, storage, value=f"http://127.0.0.1:{port}", **options)
    uvicorn.run(app, port=int(port), access_log=False)


if __name__ == "__main__":
    main(*sys.argv[1:])
