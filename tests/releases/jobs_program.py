"""Leaves timers and schedules in every state, or resumes them, and prints a report as JSON.

It runs with the client of any release from 0.4.0 on, so it imports nothing else from this checkout:

    python jobs_program.py leave|resume PREFIX TTL DAYS_BEHIND ENDPOINT...

Each state has a schedule and a set of timers, both named PREFIX-STATE.  After ``leave`` has
printed its report, the jobs of the state "running" continue until the process is killed.
"""

import asyncio
import json
import os
import socket
import sys
import threading
import time
from datetime import UTC, datetime

from uring.client.asyncio import Client

STATES = ("waiting", "paused", "succeeded", "retrying", "failed", "running")
SCHEDULE, ONCE, RECURRING = "schedule", "once", "recurring"
DATA = {"customer": "Zoë", "items": [1, 2.5, None]}
TIMER_FIELDS = ("due", "data", "cron", "every", "zone", "attempts", "error", "failed")
HISTORY_FIELDS = ("due", "attempt", "process", "started", "duration", "error")


def jobs_to_leave(state):
    """Return the jobs that must start to reach this state."""
    return {"waiting": set(), "paused": {SCHEDULE}}.get(state, {SCHEDULE, ONCE, RECURRING})


def jobs_to_resume(state):
    """Return the jobs that must start when workers find this state."""
    if state in ("succeeded", "failed"):
        return {SCHEDULE, RECURRING}
    return {ONCE, RECURRING} if state in ("waiting", "paused") else {SCHEDULE, ONCE, RECURRING}


def fields(value, names):
    return {name: getattr(value, name) for name in names}


class Jobs:
    """The schedule and the timers of one state."""

    def __init__(self, client, prefix, state, ttl):
        self.state, self.runs = state, {}
        name, self.retries = f"{prefix}-{state}", int(state == "retrying")
        self.timers = client.timers(name, ttl=ttl)
        self.schedule = client.schedule(name, every=1, retries=self.retries, ttl=ttl)
        self.has_schedule = state != "waiting"
        self.all_started = asyncio.Event()

    def record(self, run, expected):
        found = fields(run, ("id", "attempt", "token", "data")) | {"due": run.due.timestamp()}
        self.runs.setdefault(run.timer or SCHEDULE, []).append(found)
        if self.runs.keys() >= expected:
            self.all_started.set()

    async def work(self, job, has_timers=True):
        async with asyncio.TaskGroup() as tasks:
            if self.has_schedule:
                tasks.create_task(self.schedule.run(job))
            if has_timers:
                tasks.create_task(self.timers.run(job, retries=self.retries))

    def stop(self):
        self.schedule.stop()
        self.timers.stop()

    async def leave(self):
        await self.timers.set(ONCE, after=0, data=DATA)
        await self.timers.set(RECURRING, every=1, zone="Europe/Berlin", data=DATA)
        await self.timers.set("distant", at=datetime(2999, 1, 1, tzinfo=UTC), data=DATA)
        if self.state == "waiting":
            await self.timers.set("yearly", cron="0 8 1 1 *", zone="Asia/Tokyo", missed="all")
        expected = jobs_to_leave(self.state)

        async def job(run):
            self.record(run, expected)
            await self.all_started.wait()
            if self.state == "running":
                await asyncio.Future()
            self.stop()
            if self.state in ("retrying", "failed"):
                raise RuntimeError("the payment was declined")

        working = self.working = asyncio.create_task(self.work(job, ONCE in expected))
        await (self.all_started.wait() if self.state == "running" else working)
        if self.state == "paused":
            await self.schedule.pause()

    async def resume(self, others):
        """Work until the jobs of all states have started, so that unexpected ones show too."""

        async def job(run):
            self.record(run, jobs_to_resume(self.state))

        working = asyncio.create_task(self.work(job))
        for each in others:
            await each.all_started.wait()
        self.stop()
        await working

    async def stored(self):
        history = await self.schedule.history() if self.has_schedule else []
        return {
            "timers": {each.name: fields(each, TIMER_FIELDS) for each in await self.timers.list()},
            "history": [fields(each, HISTORY_FIELDS) for each in history],
        }


async def main(action, prefix, ttl, days_behind, *endpoints):
    real_time = time.time
    time.time = lambda: real_time() - int(days_behind) * 86400
    async with Client(*endpoints, timeout=30) as client:
        everything = [Jobs(client, prefix, state, int(ttl)) for state in STATES]

        async def stored():
            return {each.state: await each.stored() for each in everything}

        report = {"before": await stored()} if action == "resume" else {}
        await asyncio.gather(
            *(each.leave() if action == "leave" else each.resume(everything) for each in everything)
        )
        report |= {"runs": {each.state: each.runs for each in everything}, "after": await stored()}
        print(json.dumps(report, default=datetime.isoformat), flush=True)
        if action == "leave":
            await asyncio.Future()


def exit_with_parent():
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


if __name__ == "__main__":
    socket.gethostname = lambda: "example"  # which the samples store
    threading.Thread(target=exit_with_parent, daemon=True).start()
    asyncio.run(main(*sys.argv[1:]))
