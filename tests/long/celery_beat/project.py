"""The Celery application of the Django project.  It logs each task, with its first argument."""

import os
import time

from celery import Celery, signals

from tests.long.celery_beat import log

app = Celery("project")
app.config_from_object("django.conf:settings", namespace="CELERY")


@app.task(name="note", bind=True)
def note(task, name, **details):
    log("ran", task.request.id, name)


@signals.after_task_publish.connect
def after(headers, body, routing_key, **arguments):
    details = repr((body[1], routing_key, headers.get("tenant"))).replace(" ", "")
    log("sends", headers["id"], body[0][0], details)
    time.sleep(float(os.environ.get("SENDING_SECONDS", "0")))  # a kill now causes a duplicate
