"""The tests in ``project``, on SQLite and on PostgreSQL.

Django's settings are global, so each module ``project/cases_*.py`` runs in its own process, under
Django's test runner.  It counts as one test for each database.  ``bin/test`` accepts the name of
such a module, class or method.  To use only SQLite, run a whole module by its test here, such as
``SqliteTests.test_locks_cases_pass``.
"""

from importlib.util import find_spec
from pathlib import Path
from unittest import SkipTest

from tests.integrations.django import cases
from tests.integrations.django.manage import PROJECT, ProjectTestCase
from tests.selection import slow
from tests.support.postgres import running_postgres
from uring.client.sync import Client
from uring.testing.node import fresh_node

BEAT_TOPICS = {"beat", "database_beat", "locked_rows"}
RUNNER = f"{PROJECT}.forking_runner.ForkingRunner"
QUICK_TOPIC = "tracing"
"""Its few cases use jobs, the outbox, delayed tasks, Sentry and OpenTelemetry."""


class CasesTestCase(ProjectTestCase):
    def run_cases(self, topic):
        if topic in BEAT_TOPICS:
            self.install_beat()
        if topic == "tracing":
            self.settings["URING"]["INSTRUMENT"] = ["sentry", "opentelemetry"]
        self.manage("test", f"--testrunner={RUNNER}", *cases.requested(topic))

    def install_beat(self):
        if not find_spec("django_celery_beat"):
            raise SkipTest("needs django-celery-beat")
        apps = ["uring.integrations.django", PROJECT, "django_celery_beat"]
        self.settings["INSTALLED_APPS"] = apps
        # django-celery-beat reads before it writes, which fails at once if SQLite is busy.
        self.environment["TRANSACTION_MODE"] = "IMMEDIATE"


class SqliteTests(CasesTestCase):
    """Gets a test for each module of cases below."""


@slow
class PostgresTests(CasesTestCase):
    """Gets a test for each module of cases below."""

    def setUp(self):
        super().setUp()
        self.environment["POSTGRES_PORT"] = str(self.enterContext(running_postgres()).port)


def _add_tests(topic):
    def test(self):
        self.run_cases(topic)

    name = f"test_{topic}_cases_pass"
    setattr(SqliteTests, name, test if topic == QUICK_TOPIC else slow(test))
    if topic not in cases.SQLITE_ONLY:
        setattr(PostgresTests, name, test)


for each in cases.TOPICS:
    _add_tests(each)


@slow
class ProjectTests(ProjectTestCase):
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
