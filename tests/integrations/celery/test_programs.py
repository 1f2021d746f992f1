"""The program of docs/guides/celery.md under the command ``celery``, with a broker in memory."""

import os
import re
import subprocess
import sys
from pathlib import Path

from celery.beat import EmbeddedService

from tests.integrations.celery.support import BeatTestCase
from tests.manual.pages import guide
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.cli.commands.token import PRESETS
from uring.client.sync import Client

PROGRAM = guide("celery.md")[0].text
DJANGO_PROGRAM = """
from celery import Celery

app = Celery("shop")
app.config_from_object("django.conf:settings", namespace="CELERY")
"""


@slow
class ProgramTests(BeatTestCase):
    def setUp(self):
        super().setUp()
        self.directory = Path(self.mktemp()).absolute()
        self.directory.mkdir()
        program = PROGRAM.replace("127.0.0.1:8081", self.node.endpoint)
        (self.directory / "shop.py").write_text(program)

    def python(self, *words, **variables):
        """Start a process that knows the node only from its settings and these variables."""
        inherited = {name: it for name, it in os.environ.items() if not name.startswith("URING_")}
        process = subprocess.Popen(
            [sys.executable, *words],
            cwd=self.directory,
            env={**inherited, "CELERY_BROKER_URL": "memory://", **variables},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self.enterContext(process)
        self.addCleanup(process.terminate)
        return process

    def check(self, command, count=1, **variables):
        """Wait until the beats have sent a task, and end them."""
        words = "-m", "celery", "-A", "shop", *command.split()
        beats = [self.python(*words, **variables) for _ in range(count)]

        def stock():
            for each in beats:
                if each.poll() is not None:
                    self.fail(each.stdout.read())
            return self.listed().get("celery/shop/stock", {})

        self.until(lambda: (found := stock()).get("last") and found["processes"] == count)
        self.assertIsNone(stock()["last"]["error"])
        for each in beats:
            each.terminate()
            output = each.communicate(timeout=WAIT_SECONDS)[0]
            self.assertEqual(each.returncode, 0, output)
            self.assertNotIn("Traceback", output)
        self.until(lambda: not self.client.all_leases())

    def test_two_beats_share_the_entries(self):
        self.check("beat -S uring", count=2)
        self.assertIn("celery/shop/sales", self.listed())

    def test_beat_runs_with_the_token_preset_for_jobs(self):
        admin = self.client.add_token("admin")["token"]
        self.client = self.enterContext(Client(token=admin))
        token = self.client.add_token("write", prefixes=PRESETS["jobs"])["token"]
        self.check("beat -S uring", URING_TOKEN=token)

    def test_beat_runs_within_a_worker(self):
        self.check("worker -c1 -B --scheduler uring")

    def test_endpoints_come_from_the_environment(self):
        (self.directory / "shop.py").write_text(re.sub(r".*uring_endpoints.*", "", PROGRAM))
        self.check(
            "beat -S uring.integrations.celery:Scheduler", URING_ENDPOINTS=self.node.endpoint
        )

    def test_endpoints_come_from_django_settings(self):
        settings = {
            "URING": {"ENDPOINTS": [self.node.endpoint]},
            "CELERY_BEAT_SCHEDULER": "uring",
            "CELERY_BEAT_SCHEDULE": {"stock": {"task": "report", "schedule": 1}},
        }
        lines = (f"{name} = {value!r}\n" for name, value in settings.items())
        (self.directory / "settings.py").write_text("".join(lines))
        (self.directory / "shop.py").write_text(DJANGO_PROGRAM)
        self.check("beat", DJANGO_SETTINGS_MODULE="settings")

    def test_beat_in_a_thread_sends_and_revokes_its_lease(self):
        app = self.world.app({"a": {"schedule": 10}})
        thread = EmbeddedService(app, thread=True, scheduler_cls="uring")
        thread.start()
        self.addCleanup(thread.service.stop)
        self.until(self.listed)
        self.world.advance(10)
        self.until(lambda: self.world.sent)
        thread.stop()
        self.assertEqual(self.client.all_leases(), [])
