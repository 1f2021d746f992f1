"""``send_later`` and ``countdown``, beyond Redis's visibility timeout, while workers restart."""

import time
from collections import Counter
from itertools import cycle

from django.db import transaction

from tests.long.celery_beat.database import use_database
from tests.long.celery_beat.processes import Beats
from tests.long.celery_beat.project import app, note
from tests.support.programs import stop_all
from tests.support.waiting import wait_until
from uring.integrations.celery import cancel_later, send_later

COUNT, BATCH = 2000, 100
DELAY_SECONDS, RESTART_SECONDS = 50, 13
"""A worker first looks for messages beyond their visibility timeout ten seconds after its start."""


def add_tasks():
    """Return the earliest due time of each task that is not cancelled, by its number."""
    due = {}
    for first in range(0, COUNT, BATCH):
        numbers = range(first, first + BATCH)
        due |= dict.fromkeys(numbers, time.time() + DELAY_SECONDS)
        with transaction.atomic():
            for number in numbers:
                send_later(note.s(f"later-{number}"), name=str(number), after=DELAY_SECONDS)
        with transaction.atomic():
            for number in numbers[::10]:
                cancel_later(app, str(number))
                del due[number]
        results = [note.apply_async([f"countdown-{it}"], countdown=DELAY_SECONDS) for it in numbers]
        app.control.revoke([each.id for each in results[::10]])
    return due


def run(site):
    use_database("delayed", create=True)
    with Beats(site) as beats:
        workers = cycle([beats.worker(name) for name in "ab"])
        beats.add(), beats.add("uring")
        wait_until(lambda: len(app.control.ping()) == 2)
        due = add_tasks()
        while time.time() < due[COUNT - 1] + RESTART_SECONDS:
            worker = next(workers)
            stop_all([worker], 60)
            worker.start()
            time.sleep(RESTART_SECONDS)
        wait_until(
            lambda: not site.client.timers("long.celery.project.delayed-tasks").list(limit=1)
        )
        note.delay("last")
        wait_until(lambda: any(it[4] == "last" for it in beats.events("ran")), interval=1)
        time.sleep(3)
        runs = Counter(each[4] for each in beats.events("ran"))
        sent = {each[4]: each[2] for each in beats.events("sends")}
    for kind in ("later", "countdown"):
        counts = [runs[f"{kind}-{number}"] for number in due]
        cancelled = sum(runs[f"{kind}-{number}"] > 0 for number in range(0, COUNT, 10))
        duplicates = sum(count - 1 for count in counts if count)
        print(
            f"{kind}: {duplicates} duplicates, {counts.count(0)} missing, {cancelled} cancelled ran"
        )
    later = {name: count for name, count in runs.items() if name.startswith("later")}
    yield (
        "each delayed task has run once, and no cancelled one",
        later == {f"later-{it}": 1 for it in due},
    )
    delays = [sent.get(f"later-{number}", at) - at for number, at in due.items()]
    yield "none was sent early", min(delays) >= 0
