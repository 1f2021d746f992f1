"""Timers and schedules."""

import asyncio
import logging
from typing import Any

from bench.growth.trial import REPEATS, TTL, Trial
from uring.client.asyncio import Client

DAY_SECONDS = 86_400


def timer_arguments(trial: Trial, after: float) -> dict[str, Any]:
    inputs = trial.inputs
    return {
        name: {"after": after, "data": inputs.value(), "concurrency_key": inputs.tenant(trial.size)}
        for name in inputs.names(trial.size)
    }


async def timers(trial: Trial) -> None:
    """The size is the number of waiting timers, and then of due ones."""
    done = []

    async def job(run: Any) -> None:
        done.append(run.timer)

    async with Client(timeout=TTL) as client:
        mail = client.timers("mail", ttl=TTL)
        waiting = timer_arguments(trial, DAY_SECONDS)
        with trial.measure("set_many()"):
            await mail.set_many(waiting)
        with trial.measure("set(), among them", is_constant=True):
            for name in trial.inputs.names(REPEATS):
                await mail.set(name, after=DAY_SECONDS)
        trial.monitor()
        trial.get("the dashboard's set", "/timers/mail", "/timers/mail/chart")
        trial.get("the dashboard's first page", "/timers/mail/list?limit=50", is_constant=True)
        trial.show("timers list mail --text")
        trial.show("timers list mail --concurrency-key tenant-1")
        trial.show("timers show mail", next(iter(waiting)), is_constant=True)
        exported = trial.directory / "timers.jsonl"
        exported.write_bytes(trial.command("export"))
        trial.command("timers cancel-many mail --yes")
        trial.command("import", exported)
        await mail.set_many(timer_arguments(trial, 0))
        with trial.measure("running, with a limit for each tenant"):
            mail.start(job, concurrency=32, per_key=8)
            await trial.until("the jobs", lambda: len(done) >= trial.size)


async def failures(trial: Trial) -> None:
    """The size is the number of timers that fail."""
    given_up = []

    async def job(run: Any) -> None:
        raise ValueError(run.data)

    async def on_give_up(run: Any, error: str) -> None:
        given_up.append(run.timer)

    logging.disable()
    async with Client(timeout=TTL) as client:
        mail = client.timers("mail", ttl=TTL, keep=DAY_SECONDS)
        await mail.set_many(timer_arguments(trial, 0))
        with trial.measure("failing, with a history and on_give_up"):
            mail.start(job, concurrency=32, on_give_up=on_give_up)
            await trial.until("the failures", lambda: len(given_up) >= trial.size)
    trial.monitor()
    trial.get("the dashboard's set", "/timers/mail", "/timers/mail/chart")
    page = "/timers/mail/list?state=failed&limit=50"
    trial.get("the dashboard's first page", page, is_constant=True)
    trial.show("timers list mail --failed --text")
    trial.show("timers list mail --state given_up")
    trial.command("timers retry mail --failed")
    trial.command("timers keep mail 0")


async def schedules(trial: Trial) -> None:
    """The size is the number of schedules in one process."""
    done = []

    async def job(run: Any) -> None:
        done.append(run.name)

    client = Client(timeout=TTL)
    crons = {
        name: f"{trial.inputs.randrange(60)} 3 29 2 *" for name in trial.inputs.names(trial.size)
    }
    started = [client.schedule(name, cron, ttl=TTL) for name, cron in crons.items()]
    with trial.measure("starting"):
        for schedule in started:
            schedule.start(job)
        while len(await client.all_schedules()) < trial.size:
            await asyncio.sleep(0.5)
    with trial.measure("one run of each"):
        await asyncio.gather(*(each.trigger() for each in started))
        await trial.until("the runs", lambda: len(done) >= trial.size)
        while any(each["running"] for each in await client.all_schedules()):
            await asyncio.sleep(0.5)
    trial.monitor()
    trial.show("schedules list --text")
    trial.show("schedules show", started[0].name, is_constant=True)
    with trial.measure("stopping"):
        await client.close()


async def sets(trial: Trial) -> None:
    """The size is the number of timer sets, and of item sets."""

    async def job(run: Any) -> None:
        done.append(run.name)

    done: list[str] = []
    names = trial.inputs.names(trial.size, separator=".")
    async with Client(timeout=TTL) as client:
        with trial.measure("creating"):
            for name in names:
                await client.timers(name).set("first", after=0)
                await client.assignments(name).add("first")
        trial.monitor()
        trial.show("timers list --text")
        trial.show("assignments list --text")
        with trial.measure("a worker for each timer set"):
            for name in names:
                client.timers(name, ttl=TTL).start(job)
            await trial.until("the jobs", lambda: len(done) >= trial.size)
