"""The jobs.  Each tenant has a timer with its name in both sets."""

from sqlalchemy.ext.asyncio import AsyncSession

from uring.client.asyncio import Run

from .database import database
from .models import Message, Tenant

trials = database.timers("trials")
reports = database.timers("reports")


@trials.handler(retries=20, backoff=(1, 600))
async def expire(run: Run, session: AsyncSession) -> None:
    # The tenant may subscribe while this job is running.
    tenant = await session.get_one(Tenant, run.timer, with_for_update=True)
    if tenant.state == "trial":
        tenant.state = "expired"
        session.add(Message(tenant=tenant.name, text="Your trial has expired"))


@reports.handler(retries=10, backoff=(1, 600))
async def report(run: Run, session: AsyncSession) -> None:
    session.add(Message(tenant=run.timer, text=f"Your report for {run.due:%Y-%m-%d %H:%M}"))
