"""The routes.  Every web process is also a worker."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import UTC, datetime, time, timedelta
from typing import Annotated
from zoneinfo import ZoneInfo

from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse
from pydantic import BaseModel, Field
from sqlalchemy import select
from sqlalchemy.exc import IntegrityError
from sqlalchemy.ext.asyncio import AsyncSession

from uring.errors import Unavailable

from .database import Session, client, database, engine, subscribers
from .jobs import invitation_timer, invitations, reports, trials
from .models import Guest, Message, Tenant

TRIAL_SECONDS = 14 * 86400
settings = client.settings("trials/", decode=float, lazy=True)


class ReportTime(BaseModel):
    report_at: time
    zone: ZoneInfo

    @property
    def cron(self) -> str:
        return f"{self.report_at.second} {self.report_at.minute} {self.report_at.hour} * * *"


class SignUp(ReportTime):
    name: str = Field(pattern="^[a-z0-9-]{1,50}$")


class Guests(BaseModel):
    addresses: list[Annotated[str, Field(pattern="^[!-~]+@[!-~]+$", max_length=254)]]


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with client, settings, database:
        yield
    await engine.dispose()


app = FastAPI(lifespan=lifespan)


@app.exception_handler(Unavailable)
async def unavailable(request: Request, error: Unavailable) -> JSONResponse:
    return JSONResponse({"detail": "try again later"}, 503)


@app.get("/ready")
async def ready() -> JSONResponse:
    health = await database.health()
    # Requests need only the database, because their timers wait in the outbox during an outage.
    is_ready = all(each.kind != "database" for each in health.problems)
    return JSONResponse({"problems": health.problems}, 200 if is_ready else 503)


@app.post("/tenants", status_code=201)
async def sign_up(form: SignUp) -> None:
    ends = datetime.now(UTC) + timedelta(seconds=settings.get("seconds", TRIAL_SECONDS))
    tenant = Tenant(
        name=form.name,
        trial_ends=ends.replace(tzinfo=None),
        report_cron=form.cron,
        report_zone=form.zone.key,
    )
    try:
        async with Session.begin() as session:
            session.add(tenant)
            await trials.set(session, form.name, at=ends)
            await reports.set(session, form.name, cron=form.cron, zone=form.zone)
    except IntegrityError:
        raise HTTPException(409, "this name is taken") from None


@app.post("/tenants/{name}/subscription")
async def subscribe(name: str) -> None:
    async with Session.begin() as session:
        (await find(session, name)).state = "subscribed"
        await trials.cancel(session, name)
        await subscribers.add(session, name)


@app.put("/tenants/{name}/report")
async def move_report(name: str, form: ReportTime) -> None:
    async with Session.begin() as session:
        tenant = await find(session, name)
        tenant.report_cron = form.cron
        tenant.report_zone = form.zone.key
        await reports.set(session, name, cron=form.cron, zone=form.zone)


@app.post("/tenants/{name}/invitations", status_code=202)
async def invite_guests(name: str, form: Guests) -> None:
    async with Session.begin() as session:
        await find(session, name)
        guests = [
            await session.merge(Guest(tenant=name, address=address, is_invited=False))
            for address in form.addresses
        ]
        await invitations.set_many(session, dict(map(invitation_timer, guests)))


@app.get("/tenants/{name}")
async def show(name: str) -> dict[str, object]:
    async with Session() as session:
        tenant = await find(session, name)
        texts = select(Message.text).where(Message.tenant == name).order_by(Message.id)
        return {
            "state": tenant.state,
            "polls": tenant.polls,
            "messages": list(await session.scalars(texts)),
        }


async def find(session: AsyncSession, name: str) -> Tenant:
    if (tenant := await session.get(Tenant, name)) is None:
        raise HTTPException(404, "there is no such tenant")
    return tenant
