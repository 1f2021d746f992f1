"""Beats on a simulated clock, which share a real node, and a list in place of a broker."""

from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from celery import Celery
from twisted.trial.unittest import SynchronousTestCase

from tests.support.waiting import wait_until
from uring.client.sync import Client
from uring.integrations.celery import Scheduler
from uring.testing.node import fresh_node

START = datetime(2030, 1, 7, 12, 0, 30, tzinfo=UTC)
NAME = "celery/shop/a"


class Sent(NamedTuple):
    task: str
    at: datetime
    id: str | None


class World:
    """The clock, and the tasks that all beats have sent."""

    def __init__(self, now=START):
        self.now, self.sent = now, []

    def app(self, schedule, main="shop", **settings):
        world = self

        class App(Celery):
            def now(self):
                return world.now.astimezone(self.timezone)

            def send_task(self, name, *args, task_id=None, **options):
                world.sent.append(Sent(name, world.now, task_id))
                self.after_sending()

            def after_sending(self):
                """A test can make the sending fail or hang."""

        app = App(main, broker="memory://", set_as_current=False, fixups=())
        entries = {name: {"task": name, **entry} for name, entry in schedule.items()}
        app.conf.update({"result_expires": None, "beat_schedule": entries, **settings})
        return app

    def advance(self, seconds):
        self.now += timedelta(seconds=seconds)

    def tasks(self):
        """Return each task with the whole seconds from the start to its sending."""
        return [(each.task, round((each.at - START).total_seconds())) for each in self.sent]


class BeatTestCase(SynchronousTestCase):
    def setUp(self):
        self.node = self.enterContext(fresh_node())
        self.client = self.enterContext(Client())
        self.world = World()

    def start(self, app):
        """Return a beat that has joined the cluster, and has stored its entries."""
        beat = Scheduler(app)
        self.addCleanup(beat.close)
        others = {each.key for each in self.client.keys("schedules/live/worker/")}
        beat.tick()
        self.until(lambda: {it.key for it in self.client.keys("schedules/live/worker/")} - others)
        self.settle(beat)
        return beat

    def beat(self, schedule, **settings):
        entries = {name: {"schedule": each} for name, each in schedule.items()}
        return self.start(self.world.app(entries, **settings))

    def settle(self, *beats):
        """Let each beat do what it has to do at this time, after its watch has caught up."""
        for beat in beats:
            keys = beat._running[0]
            self.until(lambda keys=keys: self._is_current(keys))
            while not beat.tick():
                pass

    def _is_current(self, schedules):
        stored = {each.key: each.revision for each in self.client.keys("schedules/live/")}
        seen = {key: each.revision for key, each in dict(schedules.keys).items()}
        return stored == seen and schedules.key in seen

    def run_for(self, seconds, *beats, step=10):
        for _ in range(round(seconds / step)):
            self.world.advance(step)
            self.settle(*beats)

    def until(self, holds, *beats):
        """Let these beats work until the condition holds."""

        def step():
            if holds():
                return True
            for beat in beats:
                beat.tick()
            return False

        wait_until(step, interval=0.002)

    def listed(self):
        return {each["name"]: each for each in self.client.all_schedules()}


def refuse():
    raise OSError("the broker is down")
