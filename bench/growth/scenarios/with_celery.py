"""Celery's beat and delayed tasks, with a broker in memory."""

import time
from collections.abc import Callable
from contextlib import closing
from typing import Any

from celery import Celery, signals
from celery.schedules import crontab

from bench.growth.trial import Trial
from uring.client.sync import Client
from uring.integrations.celery import Scheduler, cancel_later, send_later

IDLE_TICKS = 20


def _tick_until(scheduler: Scheduler, is_done: Callable[[], bool]) -> None:
    while not is_done():
        time.sleep(scheduler.tick())


def beat(trial: Trial) -> None:
    """The size is the number of entries in ``beat_schedule``, and then of delayed tasks."""
    sent = []

    @signals.after_task_publish.connect(weak=False)
    def count(sender: str, **details: Any) -> None:
        sent.append(sender)

    app = Celery("shop", broker="memory://")
    names = trial.inputs.names(trial.size)
    app.conf.beat_schedule = {
        name: {"task": "report", "schedule": crontab(trial.inputs.randrange(60), 3, "*", 29, 2)}
        for name in names
    }
    client = trial.enter_context(Client())
    with closing(Scheduler(app)) as scheduler:
        with trial.measure("beat's first start"):
            _tick_until(scheduler, lambda: len(client.all_schedules()) >= trial.size)
            for _ in range(2):  # these store each new entry's next due time
                scheduler.tick()
        with trial.measure(f"{IDLE_TICKS} idle ticks"):
            for _ in range(IDLE_TICKS):
                scheduler.tick()
        for name in names:
            client.schedule(f"celery/shop/{name}").trigger()
        with trial.measure("sending each entry's task"):
            _tick_until(scheduler, lambda: len(sent) >= trial.size)
        trial.monitor()
        with trial.measure("send_later()"):
            for name in names:
                send_later(app.signature("report", [trial.inputs.value()]), name=name, after=3600)
        with trial.measure("cancel_later()"):
            for name in names:
                cancel_later(app, name)
        sent.clear()
        with trial.measure("send_later() of due tasks, which beat sends"):
            for name in names:
                send_later(app.signature("report", [trial.inputs.value()]), name=name, after=0)
            _tick_until(scheduler, lambda: len(sent) >= trial.size)
