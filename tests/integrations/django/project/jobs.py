"""The variable JOBS has further jobs, as source code."""

import os

from tests.integrations.django.project.models import Effect
from uring.integrations.django import live_settings, schedule, timers

flags = live_settings("config/")
reminders = timers("reminders")


@schedule(cron="0 3 * * *", atomic=True)
def nightly(run):
    return Effect.objects.create(text=run.due.isoformat()).text


@reminders.handler(atomic=True)
def remind(run):
    Effect.objects.create(text=f"{run.timer} {run.data}")


exec(os.environ.get("JOBS", ""))
