"""The jobs.  In ``trials`` and ``reports``, each tenant has a timer with its name."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from datetime import UTC
from typing import Any

from sqlalchemy import select
from sqlalchemy.ext.asyncio import AsyncSession

from uring.client.asyncio import GiveUp, RateLimit, TimerRun
from uring.integrations.sqlalchemy import AsyncOwnedItem, TimerArguments

from .database import client, database, subscribers
from .models import Guest, Message, Tenant

NamedTimer = tuple[str, TimerArguments[Any]]
"""A timer's name, and its arguments for ``set``."""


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


@trials.expected
async def running_trials(session: AsyncSession) -> AsyncIterator[NamedTimer]:
    async for tenant in await session.stream_scalars(select(Tenant).filter_by(state="trial")):
        yield tenant.name, {"at": tenant.trial_ends.replace(tzinfo=UTC)}


@reports.handler(retries=10, backoff=(1, 600))
async def report(run: TimerRun, session: AsyncSession) -> None:
    session.add(Message(tenant=run.timer, text=f"Your report for {run.due:%Y-%m-%d %H:%M}"))


@reports.expected
async def daily_reports(session: AsyncSession) -> AsyncIterator[NamedTimer]:
    async for tenant in await session.stream_scalars(select(Tenant)):
        yield tenant.name, {"cron": tenant.report_cron, "zone": tenant.report_zone}


def invitation_timer(guest: Guest) -> NamedTimer:
    arguments: TimerArguments[Invitation] = {
        "after": 0,
        "data": Invitation(guest.address),
        "concurrency_key": guest.tenant,
    }
    return f"{guest.tenant}/{guest.address}", arguments


def mail_quota(tenant: str) -> RateLimit:
    return client.rate_limit(f"mail/{tenant}", rate=20, burst=20)


# Tenants take turns, so one that invites thousands of people delays nobody else.
@invitations.handler(per_key=2, rate_limit=mail_quota, retries=10, backoff=(1, 600))
async def invite(run: TimerRun[Invitation], session: AsyncSession) -> None:
    guest = await session.get(Guest, (run.concurrency_key, run.data.address))
    # After a restore, the guest can be unknown, or already invited.
    if guest is not None and not guest.is_invited:
        if "." not in guest.address.partition("@")[2]:
            raise GiveUp("the address has no valid domain")  # retrying would not help
        guest.is_invited = True
        session.add(Message(tenant=guest.tenant, text=f"You have invited {guest.address}"))


@invitations.on_give_up
async def report_failed_invitation(run: TimerRun[Any], error: str, session: AsyncSession) -> None:
    tenant, _, address = run.timer.partition("/")
    guest = await session.get(Guest, (tenant, address))
    if guest is not None and not guest.is_invited:
        await session.delete(guest)  # or reconcile would expect the invitation
        session.add(Message(tenant=tenant, text=f"We could not invite {address}"))


@invitations.expected
async def unsent_invitations(session: AsyncSession) -> AsyncIterator[NamedTimer]:
    async for guest in await session.stream_scalars(select(Guest).filter_by(is_invited=False)):
        yield invitation_timer(guest)


# Each subscriber is polled by one worker, and moves to another if that one dies.
@subscribers.handler
async def poll(subscriber: AsyncOwnedItem) -> None:
    while subscriber.is_held:
        async with subscriber.transaction() as session:
            (await session.get_one(Tenant, subscriber.name)).polls += 1
        await subscriber.wait_lost(60)


@subscribers.expected
async def paying_tenants(session: AsyncSession) -> AsyncIterator[tuple[str, None]]:
    async for tenant in await session.stream_scalars(select(Tenant).filter_by(state="subscribed")):
        yield tenant.name, None
