"""The example, with steps that are logged, and that misbehave as their run's topic says.

A topic is a behavior and the duration of each step, such as "kill 0.5".  A run has STEPS
steps, except that "real 0" performs those of the example.
"""

import asyncio
import os
import signal
import sys
import time
from collections import defaultdict
from contextlib import asynccontextmanager
from importlib import import_module
from pathlib import Path
from uuid import uuid4

import runner
import steps
import store
from sqlalchemy import event
from sqlalchemy.orm import Session

STEPS = int(os.environ["STEPS"])
steps.STEP_SECONDS = 0
store.WAKE_SECONDS = float(os.environ.get("WAKE_SECONDS", store.WAKE_SECONDS))
runner.STEP_TIMEOUT_SECONDS = float(os.environ.get("STEP_TIMEOUT", runner.STEP_TIMEOUT_SECONDS))
runner.HEARTBEAT_SECONDS = float(os.environ.get("HEARTBEAT", runner.HEARTBEAT_SECONDS))
runner.DRAIN_SECONDS = float(os.environ.get("DRAIN", runner.DRAIN_SECONDS))
runner.LAST_STEP_SECONDS = float(os.environ.get("LAST_STEP", runner.LAST_STEP_SECONDS))
example = import_module("app")  # its router reads the last two
app = example.app
pollers = defaultdict(asyncio.Lock)
real_perform = steps.perform


async def perform(run, number):
    behavior, seconds = run.topic.split()
    if behavior == "real":
        return await real_perform(run, number)
    if number == STEPS:
        return None
    with open("steps.txt", "a") as log:
        print(run.id, number, os.getpid(), time.monotonic(), file=log)
    try:
        async with pollers[number]:  # hundreds of polling runs would be a load of their own
            while Path(f"hold-{number}").exists():
                await asyncio.sleep(0.1)
        await asyncio.sleep(float(seconds))
    except asyncio.CancelledError:
        Path(f"interrupted-{run.id}").write_text(str(time.monotonic()))
        raise
    match behavior:
        case "kill":
            signal.raise_signal(signal.SIGKILL)
        case "raise":
            raise ValueError("a secret")
        case "stumble" if run.errors == 0:
            raise ValueError
        case "exit":
            sys.exit(1)
        case "cancel":
            raise asyncio.CancelledError
        case "unstorable":
            return object()
    return str(number)


steps.perform = perform


@asynccontextmanager
async def lifespan(api):
    """Do what a wakeup does that comes just before the router's start, or just after its stop."""
    async with example.lifespan(api):
        await example.touch(uuid4())
        yield
        await example.touch(uuid4())


if "UNTIMELY_WAKEUPS" in os.environ:
    example.api.router.lifespan_context = lifespan


def is_asked_for(fault):
    """Return True in one process, once, after a test has created the file ``fault``."""
    try:
        os.unlink(fault)
    except FileNotFoundError:
        return False
    return True


@event.listens_for(Session, "transient_to_pending")
def note_new_run(session, run):
    session.info["has_new_run"] = True


def die_at(moment):
    @event.listens_for(Session, moment, insert=True)
    def die(session):
        is_storing = session.info.get("has_new_run") and not session.in_nested_transaction()
        if is_storing and is_asked_for(moment):
            signal.raise_signal(signal.SIGKILL)


die_at("before_commit")
die_at("after_commit")


@event.listens_for(store.engine.sync_engine, "after_cursor_execute")
def pause_in_checkpoint(connection, cursor, statement, *rest):
    is_checkpoint = statement.startswith("UPDATE runs") and "results" in statement
    if is_checkpoint and is_asked_for("pause"):
        Path("paused").write_text(str(os.getpid()))
        signal.raise_signal(signal.SIGSTOP)


runner.PAUSE_SECONDS = [0, 0.1, 0.1]
