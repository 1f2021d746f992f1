"""The tests in ``project``, on SQLite and on PostgreSQL."""

from importlib.util import find_spec
from pathlib import Path
from unittest import skipUnless

from tests.integrations.django.manage import PROJECT, ProjectTestCase
from tests.manual.pages import ROOT, blocks
from tests.selection import slow
from tests.support.postgres import running_postgres
from uring.client.sync import Client
from uring.testing.node import fresh_node

(README_TIMER,) = (it.text for it in blocks((ROOT / "README.md").read_text("utf-8")) if it.test)
"""cases_testing.py runs this."""

CASES = (
    "locks",
    "jobs",
    "outbox",
    "relay",
    "settings",
    "delayed",
    "limits",
    "items",
    "steering",
    "health",
    "reconcile",
)


@slow
class ProjectTests(ProjectTestCase):
    def run_cases(self):
        for cases in CASES:
            self.manage("test", f"{PROJECT}.cases_{cases}")

    def test_cases_pass_on_sqlite(self):
        self.run_cases()

    def test_cases_pass_on_postgresql(self):
        self.environment["POSTGRES_PORT"] = str(self.enterContext(running_postgres()).port)
        self.run_cases()

    def run_beat_cases(self, *cases):
        apps = ["uring.integrations.django", PROJECT, "django_celery_beat"]
        self.settings["INSTALLED_APPS"] = apps
        # django-celery-beat reads before it writes, which fails at once if SQLite is busy.
        self.environment["TRANSACTION_MODE"] = "IMMEDIATE"
        self.manage("test", *(f"{PROJECT}.cases_{each}" for each in cases))

    @skipUnless(find_spec("django_celery_beat"), "needs django-celery-beat")
    def test_beat_uses_the_database(self):
        self.run_beat_cases("beat", "database_beat", "locked_rows")

    @skipUnless(find_spec("django_celery_beat"), "needs django-celery-beat")
    def test_beat_waits_for_no_lock_on_postgresql(self):
        self.environment["POSTGRES_PORT"] = str(self.enterContext(running_postgres()).port)
        self.run_beat_cases("locked_rows")

    def test_real_cluster_is_untouched(self):
        node = self.enterContext(fresh_node())
        self.settings["URING"] = {"ENDPOINTS": [node.endpoint]}
        real = self.enterContext(Client(node.endpoint))
        revision = real.put("config/delay", "1")
        self.manage("test", "--parallel=2", f"{PROJECT}.cases_testing")
        project = Path(__file__).with_name("project")
        files = project / "with_pytest.py", project / "cases_testing.py"
        self.manage("-q", "-p", "no:cacheprovider", *files, module="pytest")
        self.assertEqual(real.put("config/delay", "2"), revision + 1)

    def test_migration_matches_model(self):
        self.manage("makemigrations", "uring", "--check", "--dry-run")
