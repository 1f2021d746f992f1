"""Redis, and the workers and beats of a Celery application."""

import os
import time
from contextlib import ExitStack

from tests.support.programs import Program, python, stop_all
from tests.support.waiting import wait_until


class Beats(ExitStack):
    """``running`` has the beats by their process IDs."""

    application, scheduler = "project", "uring.database"
    members = "schedules/beats/election/"
    """The folder in which each beat has a key."""

    def __init__(self, site):
        super().__init__()
        self.site, self.running, self.redis = site, {}, site.start_redis()
        self.callback(self.redis.kill)
        self._tasks = os.environ["TASK_LOG"] = str(site.directory / f"tasks-{self.redis.pid}")

    def celery(self, role, *words):
        command = python("-m", "celery", "-q", "-A", f"{__package__}.{self.application}", role)
        log = self.site.directory / f"{role}.log"
        return self.enter_context(Program([*command, *words], log, start_new_session=True))

    def worker(self, name="worker"):
        return self.celery("worker", "--pool=solo", "--without-gossip", f"--hostname={name}")

    def add(self, scheduler=None):
        beat = self.celery("beat", "-S", scheduler or self.scheduler)
        self.running[beat.pid] = beat
        return beat

    def stop(self):
        """Return the exit codes of the beats after SIGTERM."""
        beats, self.running = self.running.values(), {}
        return stop_all(beats, 30)

    def wait_joined(self):
        def count():
            return len(list(self.site.client.keys(self.members)))

        wait_until(lambda: count() == len(self.running), interval=0.2)

    def events(self, kind, since=0):
        """Return (kind, process, time, task ID, ...) for each event."""
        return [each for each in self.site.events(self._tasks, kind) if each[2] >= since]

    def next(self, kind):
        now = time.time()
        return wait_until(lambda: self.events(kind, now))[0]
