"""The jobs.  In ``trials`` and ``reports``, each tenant has a timer with its name."""

from dataclasses import dataclass

from sqlalchemy.ext.asyncio import AsyncSession

from uring.client.asyncio import RateLimit, TimerRun
from uring.integrations.sqlalchemy import AsyncOwnedItem

from .database import client, database, subscribers
from .models import Message, Tenant


@dataclass
class Invitation:
    address: str


trials = database.timers("trials")
reports = database.timers("reports")
invitations = database.timers("invitations", data_type=Invitation)


@trials.handler(retries=20, backoff=(1, 600))
async def expire(run: TimerRun, session: AsyncSession) -> None:
    # The tenant may subscribe while this job is running.
    tenant = await session.get_one(Tenant, run.timer, with_for_update=True)
    if tenant.state == "trial":
        tenant.state = "expired"
        session.add(Message(tenant=tenant.name, text="Your trial has expired"))


@reports.handler(retries=10, backoff=(1, 600))
async def report(run: TimerRun, session: AsyncSession) -> None:
    session.add(Message(tenant=run.timer, text=f"Your report for {run.due:%Y-%m-%d %H:%M}"))


def mail_quota(tenant: str) -> RateLimit:
    return client.rate_limit(f"mail/{tenant}", rate=20, burst=20)


# Tenants take turns, so one that invites thousands of people delays nobody else.
@invitations.handler(per_key=2, rate_limit=mail_quota, retries=10, backoff=(1, 600))
async def invite(run: TimerRun[Invitation], session: AsyncSession) -> None:
    session.add(Message(tenant=run.concurrency_key, text=f"You have invited {run.data.address}"))


# Each subscriber is polled by one worker, and moves to another if that one dies.
@subscribers.handler
async def poll(subscriber: AsyncOwnedItem) -> None:
    while subscriber.is_held:
        async with subscriber.transaction() as session:
            (await session.get_one(Tenant, subscriber.name)).polls += 1
        await subscriber.wait_lost(60)
