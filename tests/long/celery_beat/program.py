"""The Celery application.  It sends tasks slowly, and logs them."""

import time

from celery import Celery, signals
from celery.schedules import BaseSchedule

from tests.long.celery_beat import log

PERIOD = 2
SENDING_SECONDS = 0.3


class Multiples(BaseSchedule):
    """Is due at the multiples of PERIOD, as ``crontab()`` is at those of a minute."""

    def is_due(self, last_run_at):
        now = self.now().timestamp()
        return now // PERIOD > last_run_at.timestamp() // PERIOD, PERIOD - now % PERIOD


app = Celery("program")
app.conf.beat_schedule = {"tick": {"task": "tick", "schedule": Multiples()}}


@app.task(name="tick", bind=True)
def tick(task):
    log("ran", task.request.id)


@signals.before_task_publish.connect(sender="tick")
def before(headers, **arguments):
    log("sends", headers["id"])
    time.sleep(SENDING_SECONDS / 2)


@signals.after_task_publish.connect(sender="tick")
def after(**arguments):
    time.sleep(SENDING_SECONDS / 2)
