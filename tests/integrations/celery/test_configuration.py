"""The settings, and the entry point."""

import tomllib

from celery import Celery
from celery.exceptions import ImproperlyConfigured
from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT
from uring.integrations.celery import Scheduler


class SettingsTests(SynchronousTestCase):
    def scheduler(self, main="shop", **settings):
        return Scheduler(Celery(main, set_as_current=False, fixups=(), **settings), lazy=True)

    def test_endpoints_may_be_a_list_or_a_string(self):
        for endpoints in (["127.0.0.1:1", "127.0.0.1:2"], "127.0.0.1:1,127.0.0.1:2"):
            with self.scheduler(uring_endpoints=endpoints)._configuration.client as client:
                self.assertIn(client.address, ("127.0.0.1:1", "127.0.0.1:2"))

    def test_settings_are_read_from_the_namespace(self):
        app = Celery("shop", set_as_current=False, fixups=())
        app.config_from_object({"CELERY_URING_PREFIX": "staging/"}, namespace="CELERY")
        self.assertIn("staging/*", Scheduler(app, lazy=True).info)

    def test_application_without_a_name(self):
        self.assertIn(" celery/*", self.scheduler(None).info)

    def test_invalid_setting_is_named_in_the_error(self):
        wrong = [("endpoints", []), ("endpoints", 8080), ("prefix", ""), ("prefix", 1), ("ttl", 0)]
        for name, value in wrong:
            error = self.assertRaises(
                ImproperlyConfigured, self.scheduler, **{f"uring_{name}": value}
            )
            self.assertIn(name, str(error))

    def test_entry_point_of_both_wheels(self):
        for project in (ROOT, ROOT / "uring-client"):
            points = tomllib.loads((project / "pyproject.toml").read_text())["project"][
                "entry-points"
            ]
            self.assertEqual(
                points["celery.beat_schedulers"], {"uring": "uring.integrations.celery:Scheduler"}
            )
