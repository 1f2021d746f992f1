"""``manage.py uring_worker`` during and after an outage of the cluster or the database."""

import socket
import sqlite3
from contextlib import closing
from pathlib import Path

from contrib.cluster import free_ports
from tests.integrations.django.manage import PROJECT, ProjectTestCase, read_until
from tests.selection import slow
from tests.support.waiting import wait_until
from uring.client.sync import Client
from uring.testing.node import fresh_node

MAILS = """
mails = timers("mails")
@mails.handler()
def send(run):
    print("sent", run.timer, flush=True)
elsewhere = timers("elsewhere")
elsewhere.handler(atomic=True, using="other")(send)
"""
CANCEL = f"""
from django.db import transaction
from {PROJECT}.jobs import elsewhere, mails
with transaction.atomic():
    mails.cancel("cancelled")
    elsewhere.cancel("cancelled")
"""


@slow
class OutageTests(ProjectTestCase):
    def setUp(self):
        super().setUp()
        self.node = self.enterContext(fresh_node())
        self.client = self.enterContext(Client(self.node.endpoint))

    def start_worker(self):
        self.settings["URING"] = {"ENDPOINTS": self.node.endpoint}
        return self.start("uring_worker", jobs=MAILS)

    def use_postgres_at(self, port):
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "HOST": "127.0.0.1"}
        return database | {"PORT": port}

    def test_cancellation_in_the_outbox_stops_every_kind_of_handler(self):
        for using in ("default", "other"):
            self.manage("migrate", "--run-syncdb", f"--database={using}")
        self.manage("shell", "-c", CANCEL, jobs=MAILS)  # which cannot reach the cluster
        with closing(sqlite3.connect(Path(self.environment["DIRECTORY"], "default"))) as database:
            database.execute("UPDATE uring_outbox SET claimed_until = 1e15")  # no relay is faster
            database.commit()
        sets = [self.client.timers(name) for name in ("mails", "elsewhere")]
        for each in sets:
            each.set_many({"cancelled": {"after": 0}, "kept": {"after": 0}})
        worker = self.start_worker()
        wait_until(lambda: not any(each.list() for each in sets))
        worker.terminate()
        output = self.finish(worker)
        self.assertEqual((output.count("sent kept"), "sent cancelled" in output), (2, False))

    def test_worker_starts_and_runs_plain_handlers_while_the_database_is_down(self):
        database = self.use_postgres_at(free_ports(1)[0])
        self.settings["DATABASES"] = {"default": database, "other": database}
        self.client.timers("reminders").set("atomic", after=0)
        worker = self.start_worker()
        read_until(worker, "cannot be called")
        self.client.timers("mails").set("plain", after=0)
        read_until(worker, "sent plain")
        timer = self.client.timers("reminders").get("atomic")
        self.assertEqual((timer.failed, timer.attempts, timer.error), (False, 0, None))

    def test_plain_handler_runs_while_a_database_hangs(self):
        self.manage("migrate", "--run-syncdb")
        silent = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        path = Path(self.environment["DIRECTORY"], "default")
        own = {"ENGINE": "django.db.backends.sqlite3", "NAME": str(path)}
        hanging = self.use_postgres_at(silent.getsockname()[1])
        self.settings["DATABASES"] = {"default": own, "reports": hanging}
        self.settings["URING"] = {"ENDPOINTS": self.node.endpoint}
        self.client.timers("mails").set("plain", after=0)
        worker = self.start("uring_worker", jobs=MAILS.partition("elsewhere =")[0])
        read_until(worker, "sent plain")
