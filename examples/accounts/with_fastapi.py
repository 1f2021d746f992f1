"""The accounts as a FastAPI application.

    uvicorn --workers 2 examples.accounts.with_fastapi:app
    curl -X POST 127.0.0.1:8000/accounts/savings/deposits/5

The database blocks, so it is used in a thread.  ``lock.to_thread`` waits for that thread even if
the request is cancelled, and the lock is therefore not released too early.  All workers run the
nightly schedule, and one of them gets each run.
"""

import logging
import os
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

from examples.accounts import ledger
from uring.client import LockTimeout
from uring.client.asyncio import Client, Run
from uring.errors import Unavailable


async def close_day(run: Run) -> None:
    await run.to_thread(ledger.close_day, run.due.isoformat())


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[dict[str, Client]]:
    ledger.create()
    address = f"{socket.gethostname()} {os.getpid()}"
    async with Client() as client, client.group("bank").join(address):
        client.schedule("close-day", cron=ledger.CLOSING_TIME).start(close_day)
        yield {"client": client}


app = FastAPI(lifespan=lifespan)


@app.post("/accounts/{account}/deposits/{amount}")
async def deposit(request: Request, account: str, amount: int) -> dict[str, int]:
    client: Client = request.state.client
    async with client.lock(f"accounts/{account}", wait=20) as lock:
        return {"balance": await lock.to_thread(ledger.deposit, account, amount, lock.token)}


@app.get("/workers")
async def workers(request: Request) -> list[str]:
    return await request.state.client.group("bank").members()


@app.exception_handler(Unavailable)
async def outage(request: Request, error: Unavailable) -> JSONResponse:
    logging.getLogger(__name__).error("the cluster does not answer: %s", error)
    return JSONResponse({"error": "try again later"}, 503)


@app.exception_handler(LockTimeout)
async def busy(request: Request, error: LockTimeout) -> JSONResponse:
    return JSONResponse({"error": str(error)}, 503)
