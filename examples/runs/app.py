"""Runs that outlive their process.  Start this in its folder, and open http://127.0.0.1:8000:

uring up -- uvicorn app:app --workers 3
"""

import json
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Annotated

import httpx
import store
from fastapi import BackgroundTasks, FastAPI, HTTPException, Query, Request
from fastapi.responses import FileResponse, StreamingResponse
from runner import DRAIN_SECONDS, LAST_STEP_SECONDS, Runner, resume
from sqlalchemy.exc import OperationalError

from uring.client.asyncio import TimerRun
from uring.integrations.asgi import Router

Topic = Annotated[str, Query(pattern=r"^[^\x00]{1,100}$")]  # PostgreSQL cannot store NUL


@asynccontextmanager
async def lifespan(api: FastAPI) -> AsyncIterator[None]:
    async with store.client:
        await store.create_tables()
        async with store.database:  # runs the wakeups
            yield
    await store.engine.dispose()


api = FastAPI(lifespan=lifespan)

app = Router(
    api,
    "runs",
    key="/runs/{key:uuid}",
    lifespan=resume,
    client=store.client,
    ttl=10,
    drain=DRAIN_SECONDS,
    shutdown_timeout=LAST_STEP_SECONDS,
)


@store.wakeups.handler(atomic=False)
async def wake(wakeup: TimerRun) -> None:
    try:
        run = await store.load(wakeup.timer)
    except OperationalError:
        return  # The runs log the database's outage, and the next wakeup tries again.
    if run is None or run.status != "running":
        await store.wakeups.cancel(None, wakeup.timer)
    else:
        await touch(run.id)


async def touch(run_id: str) -> None:
    # The response does not matter: after a 502 or 503, the next wakeup tries again.
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as http:
        await http.get(f"http://localhost/runs/{run_id}")


@api.get("/")
async def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("index.html"))


@api.post("/runs", status_code=201)
async def start(topic: Topic, background: BackgroundTasks) -> dict[str, str]:
    run_id = await store.create(topic)
    background.add_task(touch, run_id)  # so that the run need not wait for its first wakeup
    return {"id": run_id}


@api.get("/runs/{run_id}")
async def show(request: Request) -> dict[str, object]:
    return describe(find(request).run)


@api.post("/runs/{run_id}/cancel")
async def cancel(request: Request) -> dict[str, object]:
    runner = find(request)
    await runner.cancel()
    run = await store.load(runner.run.id)  # it may have ended or moved just now
    if run is None or run.status == "running":
        raise HTTPException(503, "the run is moving; try again")
    return describe(run)


@api.get("/runs/{run_id}/events")
async def stream(request: Request) -> StreamingResponse:
    events = (
        f"data: {json.dumps(describe(run))}\n\n" if run else ": heartbeat\n\n"
        async for run in find(request).follow()
    )
    headers = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}
    return StreamingResponse(events, headers=headers, media_type="text/event-stream")


def find(request: Request) -> Runner:
    runner: Runner | None = request.state.owned.state
    if runner is None:
        raise HTTPException(404, "there is no such run")
    return runner


def describe(run: store.Run) -> dict[str, object]:
    return {
        "status": run.status,
        "reason": run.reason,
        "process": os.getpid(),
        "steps": len(run.results) if run.status == "finished" else None,
        "results": run.results,
    }
