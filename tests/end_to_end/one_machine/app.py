"""Counters that save themselves in the cluster when their lifespans end."""

import asyncio
import json
from contextlib import asynccontextmanager

from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

from uring.integrations.asgi import Router


@asynccontextmanager
async def counter(owned):
    state = {"count": json.loads(await app.client.get(owned.key) or "0"), "token": owned.token}
    yield state
    await asyncio.sleep(0.5)  # a node that obeyed the same signal would be gone by now
    await app.client.put(owned.key, str(state["count"]))


async def count(request):
    state = request.state.owned.state
    state["count"] += 1
    return JSONResponse(state)


api = Starlette(routes=[Route("/{name}", count)])
# The leases outlast the test, so a key that was not released would never answer again.
app = Router(api, "counters", key="/{key}", lifespan=counter, ttl=900)
