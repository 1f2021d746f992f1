"""``manage.py check`` and ``manage.py uring_worker``."""

import signal
import sqlite3
from contextlib import closing
from pathlib import Path

from contrib.cluster import free_ports
from tests.integrations.django.manage import PROJECT, ProjectTestCase, read_until
from tests.selection import slow
from tests.support.probes import probe
from tests.support.waiting import wait_until
from uring.client.sync import Client
from uring.testing.node import fresh_node

WRONG_JOBS = """
from uring.integrations.django import client
client.schedule("made at import", every=1)
job = lambda run: None
async def coroutine(run): ...
schedule(name="expression", cron="61 * * * *")(job)
schedule(name="zone", every=1, zone="Mars/Olympus")(job)
schedule(name="no time")(job)
schedule(name="typo", every=1, retry=1)(job)
schedule(name="database", every=1, atomic=True, using="typo")(job)
schedule(name="no argument", every=1)(lambda: None)
schedule(name="coroutine", every=1)(coroutine)
timers("a/b").handler()(job)
timers("concurrency").handler(concurrency=0)(job)
timers("option").handler(retry=0)(job)
reminders.handler()(job)
from uring.integrations.django import assignments
assignments("items/a").handler(job)
assignments("async items").handler(coroutine)
assignments("count", count=0).handler(job)
assignments("twice").handler(job)
assignments("twice").handler(max_items=1)(job)
class Router:
    def allow_migrate(self, db, app_label, **hints):
        return db == "default"
schedule(name="router", every=1, atomic=True, using="other")(job)
"""
WAITING_JOB = """
import time
@timers("slow").handler(atomic=True)
def slow(run):
    Effect.objects.create(text="finished")
    print("begun", flush=True)
    run.wait_lost(run.data)
"""
ONLY_ITEMS = """
from uring.integrations.django import assignments
from uring.integrations.django.registry import registry
registry.jobs.clear()
@assignments("accounts", count=2, ttl=600).handler
def poll(account):
    with account.transaction():
        Effect.objects.create(text=account.name)
    print("serving", flush=True)
    if account.data:
        raise SystemExit(account.data)
    account.wait_lost()
"""
LAZY_IMPORT = """
@timers("imports").handler()
def import_more(run):
    schedule(name="invalid", cron="61 * * * *")(lambda run: None)
    schedule(name="late", every=1)(lambda run: print("called", run.name, flush=True))
"""
END_OF_JOB = """
import time
hooks = timers("hooks")
@hooks.on_give_up
def mark_broken(run, error):
    Effect.objects.create(text=f"{run.timer} {error}")
    print("called back", flush=True)
@hooks.handler(atomic=True, max_attempts=1)
def deliver(run):
    print("begun", run.timer, flush=True)
    time.sleep(run.data)
"""
READ_THEN_WRITE = f"""
import time
from django.db import transaction
from {PROJECT}.jobs import reminders
from {PROJECT}.models import Effect
for number in range(60):
    with transaction.atomic():
        Effect.objects.count()
        time.sleep(0.03)
        reminders.set(str(number), after=3600)
"""
HOOK = """
from contextlib import contextmanager
@contextmanager
def announced(run):
    yield
    print("after", run.timer, flush=True)
"""


@slow
class CheckTests(ProjectTestCase):
    def test_needs_no_cluster(self):
        self.assertIn("no issues", self.manage("check"))

    def test_check_names_each_invalid_setting(self):
        for setting, named in [
            ("127.0.0.1:1", "must be a dict"),
            ({"ENDPOINT": []}, "unknown key 'ENDPOINT'"),
            ({"ENDPOINTS": []}, "is empty"),
            ({"ENDPOINTS": ["127.0.0.1:port"]}, "127.0.0.1:port"),
            ({"TOKEN": 17}, "URING['TOKEN']"),
            ({"CA": "missing.pem"}, "missing.pem"),
            ({"AROUND_JOBS": ["os.missing"]}, "os.missing"),
            ({"KEEP_DAYS": 0}, "KEEP_DAYS"),
            ({"PREFIX": "staging/"}, "no slash"),
            ({"PREFIX": "staging\r"}, "printable"),
            ({"PREFIX": 1}, "URING['PREFIX']"),
        ]:
            self.settings["URING"] = setting
            output = self.manage("check", code=1)
            self.assertIn(named, output)
            self.assertEqual((output.count("uring.E"), "Traceback" in output), (1, False), output)

    def test_check_names_each_invalid_job(self):
        self.settings["DATABASE_ROUTERS"] = [f"{PROJECT}.jobs.Router"]
        output = self.manage("check", jobs=WRONG_JOBS, code=1)
        for named in (
            "'expression': .uring.E002.*61",
            "'zone': .uring.E002.*Mars",
            "'no time': .uring.E002.*cron",
            "'typo': .uring.E002.*retry",
            "'database': .uring.E002.*DATABASES",
            "'no argument': .uring.E002.*one argument",
            "'coroutine': .uring.E002.*async def.*async_to_sync",
            "'a/b': .uring.E002.*slash",
            "'concurrency': .uring.E002.*concurrency",
            "'option': .uring.E002.*retry",
            "'reminders': .uring.E003",
            "'router': .uring.E004",
            "'items/a': .uring.E002",
            "'async items': .uring.E002",
            "'count': .uring.E002.*count",
            "'twice': .uring.E003",
        ):
            self.assertRegex(output, named)


@slow
class WorkerTests(ProjectTestCase):
    def start_job(self, seconds):
        node = self.enterContext(fresh_node())
        self.settings["URING"] = {"ENDPOINTS": node.endpoint}
        self.manage("migrate", "--run-syncdb")
        self.client = self.enterContext(Client(node.endpoint))
        worker = self.start("uring_worker", jobs=WAITING_JOB)
        self.client.timers("slow").set("a", after=0, data=seconds)
        read_until(worker, "begun")
        return worker

    def test_job_declared_after_the_start_runs_unless_it_is_invalid(self):
        node = self.enterContext(fresh_node())
        self.settings["URING"] = {"ENDPOINTS": node.endpoint}
        self.manage("migrate", "--run-syncdb")
        client = self.enterContext(Client(node.endpoint))
        client.timers("imports").set("a", after=0)
        worker = self.start("uring_worker", jobs=LAZY_IMPORT)
        self.assertIn("'invalid'", read_until(worker, "does not run"))
        read_until(worker, "called late")
        wait_until(lambda: "'invalid'" in str(client.findings()))

    def test_hooks_enclose_jobs_and_the_health_file_follows_the_cluster(self):
        node, healthy = self.enterContext(fresh_node()), Path(self.environment["DIRECTORY"], "ok")
        hook = f"{PROJECT}.jobs.announced"
        self.settings["URING"] = {"ENDPOINTS": node.endpoint, "AROUND_JOBS": [hook]}
        self.manage("migrate", "--run-syncdb", jobs=HOOK)
        worker = self.start("uring_worker", f"--health-file={healthy}", jobs=HOOK)
        self.enterContext(Client(node.endpoint)).timers("reminders").set("a", after=0)
        read_until(worker, "after a")
        self.assertEqual(self.effects(), [("a None",)])
        wait_until(healthy.exists)
        with node.unreachable():
            wait_until(lambda: not healthy.exists())
        wait_until(healthy.exists)

    def test_health_port_reports_readiness_and_liveness_separately(self):
        node = self.enterContext(fresh_node())
        [port] = free_ports(1)
        self.settings["URING"] = {"ENDPOINTS": node.endpoint}
        self.manage("migrate", "--run-syncdb", jobs=HOOK)
        self.start("uring_worker", f"--health-port={port}", jobs=HOOK)
        wait_until(lambda: probe(port, "/readyz") == (200, []))
        with closing(sqlite3.connect(Path(self.environment["DIRECTORY"], "default"))) as database:
            database.execute("DROP TABLE uring_outbox")
        status, problems = probe(port, "/readyz")
        self.assertEqual(status, 503)
        self.assertIn("uring_outbox", problems[-1])
        self.assertEqual(probe(port, "/livez"), (200, []))

    def effects(self):
        with closing(sqlite3.connect(Path(self.environment["DIRECTORY"], "default"))) as database:
            return database.execute("SELECT text FROM project_effect").fetchall()

    def test_selected_set_calls_back_and_is_interrupted_at_the_timeout(self):
        node = self.enterContext(fresh_node())
        self.settings["URING"] = {"ENDPOINTS": node.endpoint}
        self.manage("migrate", "--run-syncdb")
        client = self.enterContext(Client(node.endpoint))
        self.assertIn("reminders", self.manage("uring_worker", "--only=typo", code=1))
        client.timers("reminders").set("not selected", after=0)
        hooks = client.timers("hooks")
        hooks.set("wrong", after=0, data=-1)
        worker = self.start("uring_worker", "--only=hooks", "--shutdown-timeout=0", jobs=END_OF_JOB)
        read_until(worker, "called back")
        hooks.set("long", after=0, data=3600)
        read_until(worker, "begun long")
        worker.terminate()
        self.assertIn("shutdown_timeout", self.finish(worker))
        self.assertEqual(self.effects(), [("wrong ValueError: sleep length must be non-negative",)])
        self.assertFalse(hooks.get("long").failed)

    def test_counting_changes_does_not_lock_a_script_out_of_sqlite(self):
        node = self.enterContext(fresh_node())
        self.settings["URING"] = {"ENDPOINTS": node.endpoint}
        self.manage("migrate", "--run-syncdb")
        self.manage("shell", "-c", READ_THEN_WRITE)
        client = self.enterContext(Client(node.endpoint))
        self.assertEqual(len(list(client.keys("timers/reminders/counter/"))), 1)

    def test_sigterm_waits_for_job(self):
        worker = self.start_job(1)
        worker.terminate()
        self.finish(worker)
        self.assertEqual((self.effects(), self.client.timers("slow").list()), ([("finished",)], []))

    def test_ctrl_c_hands_job_over(self):
        former = signal.signal(signal.SIGINT, signal.default_int_handler)  # it may be ignored
        self.addCleanup(signal.signal, signal.SIGINT, former)
        worker = self.start_job(None)
        worker.send_signal(signal.SIGINT)
        self.assertNotIn("Traceback", self.finish(worker, 130))
        self.assertEqual(self.effects(), [])
        self.assertIsNotNone(self.client.timers("slow").get("a"))

    def start_serving(self, data=None):
        node = self.enterContext(fresh_node())
        self.settings["URING"] = {"ENDPOINTS": node.endpoint}
        self.manage("migrate", "--run-syncdb")
        self.enterContext(Client(node.endpoint)).assignments("accounts").add("a", data)
        worker = self.start("uring_worker", jobs=ONLY_ITEMS)
        read_until(worker, "serving")
        return worker

    def test_sigterm_hands_items_over(self):
        first = self.start_serving()
        first.terminate()
        self.assertNotIn("Traceback", self.finish(first))
        read_until(self.start("uring_worker", jobs=ONLY_ITEMS), "serving")
        self.assertEqual(self.effects(), [("a",), ("a",)])

    def test_exit_of_an_item_handler_ends_the_worker(self):
        self.finish(self.start_serving(data=3), 3)

    def test_only_a_worker_with_items_needs_their_migration(self):
        self.manage("migrate", "uring", "0002")
        self.assertIn("uring_item_outbox", self.manage("uring_worker", jobs=ONLY_ITEMS, code=1))
        read_until(self.start("uring_worker"), "Running")

    def test_token_without_the_timers(self):
        node = self.enterContext(fresh_node())
        with Client(node.endpoint) as anonymous:
            secret = anonymous.add_token("admin")["token"]
        with Client(node.endpoint, token=secret) as admin:
            token = admin.add_token("write", "worker", ["schedules/"])["token"]
        self.settings["URING"] = {"ENDPOINTS": node.endpoint, "TOKEN": token}
        self.manage("migrate")
        self.assertRegex(self.manage("uring_worker", code=1), "CommandError: .*timers/reminders")

    def test_worker_without_jobs_mentions_jobs_py(self):
        self.settings["INSTALLED_APPS"] = ["uring.integrations.django"]
        self.settings["ROOT_URLCONF"] = None
        self.assertIn("jobs.py", self.manage("uring_worker", code=1))

    def test_worker_without_its_table_asks_for_migrate(self):
        self.assertIn("manage.py migrate", self.manage("uring_worker", code=1))

    def test_worker_waits_for_the_cluster(self):
        self.settings["URING"]["TIMEOUT"] = 0.5
        self.manage("migrate")
        worker = self.start("uring_worker")
        self.assertIn(self.settings["URING"]["ENDPOINTS"][0], read_until(worker, "will retry"))
        worker.terminate()
        self.assertNotIn("Traceback", self.finish(worker))
