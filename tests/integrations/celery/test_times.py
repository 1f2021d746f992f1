"""One beat sends the same tasks at the same times as Celery's own scheduler."""

from datetime import UTC, datetime, timedelta
from importlib.util import find_spec

from celery import _state
from celery.beat import PersistentScheduler
from celery.schedules import BaseSchedule, crontab, schedule, solar

from tests.integrations.celery.support import BeatTestCase, World
from tests.selection import slow
from uring.integrations.celery import sender


class Always(BaseSchedule):
    """Is due whenever it is asked, so that only its second result limits the tasks."""

    def is_due(self, last_run_at):
        return True, 4 * 3600


class Afternoon(BaseSchedule):
    """Is due once in the local afternoon, and wants to be asked each hour."""

    def is_due(self, last_run_at):
        now = self.now()
        return now.hour >= 13 and last_run_at.date() < now.date(), 3600


class Shelf(dict):
    def sync(self):
        pass

    close = sync


class CelerysScheduler(PersistentScheduler):
    """The default scheduler, with a dict in place of its file."""

    def _open_schedule(self):
        return Shelf()


def naive_now():
    return _state.get_current_app().now().astimezone(UTC).replace(tzinfo=None)


def entries():
    found = {
        "night": {"schedule": crontab(minute="0,30", hour="0-3")},
        "skipped or doubled": {"schedule": crontab(minute=30, hour=2)},
        "day and weekday": {"schedule": crontab(0, 9, "sat", "1-15")},
        "interval": {"schedule": 3.5 * 3600 + 0.0004},
        "day": {"schedule": timedelta(days=1)},
        "relative": {"schedule": timedelta(hours=5), "relative": True},
        "relative day": {"schedule": schedule(timedelta(days=1), relative=True)},
        "naive": {"schedule": schedule(7 * 3600, nowfun=naive_now)},
        "always": {"schedule": Always()},
        "afternoon": {"schedule": Afternoon()},
        "missed": {"schedule": crontab(0, 5), "last_run_at": datetime(2020, 1, 1, tzinfo=UTC)},
    }
    if find_spec("ephem"):
        found["solar"] = {"schedule": solar("sunrise", 52.5, 13.4)}
    return found


class TimesTests(BeatTestCase):
    def compare(self, day, **settings):
        """Compare 36 hours, which begin on ``day``."""
        self.patch(sender, "POLL", timedelta(minutes=5))
        self.addCleanup(_state._set_current_app, _state._tls.current_app)
        start = datetime.fromisoformat(f"{day}T07:11:13.123456Z")
        theirs = self.simulate(start, settings, CelerysScheduler)
        ours = self.simulate(start, settings, self.start)
        self.assertLessEqual({"celery.backend_cleanup", "missed"}, theirs.keys())
        self.assertEqual({*ours}, {*theirs})
        for task, times in theirs.items():
            self.assertEqual(len(ours[task]), len(times), task)
            for own, other in zip(ours[task], times, strict=True):
                self.assertLess(abs(own - other), timedelta(seconds=0.05), (task, own, other))

    def simulate(self, start, settings, create):
        world = World(start)
        app = world.app(entries(), result_expires=3600, **settings)
        app.set_current()  # for naive_now
        app.tasks.pop("celery.backend_cleanup")  # it is then sent by its name, as the others are
        beat = create(app)
        while world.now < start + timedelta(hours=36):
            world.advance(max(beat.tick(), 0.001))
        beat.close()
        times = {}
        for each in world.sent:
            times.setdefault(each.task, []).append(each.at)
        return times

    @slow
    def test_times_match_celery_in_utc(self):
        self.compare("2030-03-30")

    @slow
    def test_times_match_celery_in_the_local_zone(self):
        self.compare("2030-03-30", enable_utc=False)

    @slow
    def test_times_match_celery_when_dst_begins(self):
        self.compare("2030-03-30", timezone="Europe/Berlin")

    @slow
    def test_times_match_celery_when_dst_ends(self):
        self.compare("2030-10-26", timezone="Europe/Berlin")

    @slow
    def test_spring_without_utc(self):
        self.compare("2030-03-09", timezone="America/New_York", enable_utc=False)

    @slow
    def test_autumn_without_utc(self):
        self.compare("2030-11-02", timezone="America/New_York", enable_utc=False)

    @slow
    def test_change_by_half_an_hour(self):
        self.compare("2030-04-06", timezone="Australia/Lord_Howe")

    @slow
    def test_change_at_midnight(self):
        self.compare("2030-09-07", timezone="America/Santiago")
