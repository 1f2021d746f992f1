"""Redis, and the workers and beats of a Celery application."""

import os
import subprocess
import time

from contrib.cluster import free_ports
from tests.support.programs import python
from tests.support.waiting import wait_until


class Beats:
    """``running`` has the beats by their process IDs."""

    application, scheduler = "project", "uring.database"
    members = "schedules/beats/election/"
    """The folder in which each beat has a key."""

    def __init__(self, site):
        self.site, self.running, self._started = site, {}, []
        (self.port,) = free_ports(1)

    def __enter__(self):
        os.environ["CELERY_BROKER_URL"] = f"redis://127.0.0.1:{self.port}"
        os.environ["TASK_LOG"] = str(self.site.directory / f"tasks-{self.port}")
        self.start_redis()
        return self

    def __exit__(self, *raised):
        for each in (*self._started, self.redis):
            each.kill()

    def start_redis(self):
        command = f"redis-server --bind 127.0.0.1 --port {self.port} --save 3600 1".split()
        command += ["--dbfilename", f"{self.port}.rdb"]
        self.redis = self.site.start(*command, cwd=self.site.directory, stdout=subprocess.DEVNULL)

    def celery(self, *words):
        command = python("-m", "celery", "-q", "-A", f"{__package__}.{self.application}", *words)
        self._started.append(
            self.site.start(*command, stderr=self.site.errors, start_new_session=True)
        )
        return self._started[-1]

    def worker(self, name="worker"):
        return self.celery("worker", "--pool=solo", "--without-gossip", f"--hostname={name}")

    def add(self, scheduler=None):
        beat = self.celery("beat", "-S", scheduler or self.scheduler)
        self.running[beat.pid] = beat
        return beat

    def stop(self):
        """Return the exit codes of the beats after SIGTERM."""
        beats, self.running = self.running.values(), {}
        for each in beats:
            each.terminate()
        return [each.wait(30) for each in beats]

    def wait_joined(self):
        def count():
            return len(list(self.site.client.keys(self.members)))

        wait_until(lambda: count() == len(self.running), interval=0.2)

    def events(self, kind, since=0):
        """Return (kind, process, time, task ID, ...) for each event."""
        return [each for each in self.site.events(f"tasks-{self.port}", kind) if each[2] >= since]

    def next(self, kind):
        now = time.time()
        return wait_until(lambda: self.events(kind, now))[0]
