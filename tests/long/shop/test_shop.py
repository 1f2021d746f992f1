"""The shop on SQLite, as its README describes it."""

import subprocess
import tempfile
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from contrib.cluster import free_ports
from tests.long.shop.processes import SHOP, ask, environment, program, wait_for
from tests.selection import slow
from tests.support.programs import python
from tests.support.waiting import WAIT_SECONDS
from uring.client.sync import Client


@slow
class ShopTests(SynchronousTestCase):
    def setUp(self):
        # Celery does not wait for its embedded beat, which can then create the database again.
        folder = tempfile.TemporaryDirectory(prefix="uring-shop-", ignore_cleanup_errors=True)
        self.directory = Path(self.enterContext(folder))

    def run_python(self, *arguments):
        variables = environment(self.directory)
        done = subprocess.run(
            python(*arguments), env=variables, cwd=SHOP, capture_output=True, text=True
        )
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_the_shops_own_tests_pass(self):
        self.run_python("manage.py", "test", "shop")

    def test_the_migrations_match_the_models(self):
        self.run_python("manage.py", "makemigrations", "--check", "--dry-run")

    def test_the_started_shop_sends_a_reminder_and_a_receipt(self):
        port = free_ports(4)[0]
        command = python(SHOP / "start.py", "--port", port)
        shop = program(command, environment(self.directory), self.directory / "log")
        shop.start()
        self.addCleanup(shop.stop)

        def letters():
            return [each["subject"] for each in ask(port, "GET", "/customers/ada")[1]["letters"]]

        with Client(f"127.0.0.1:{port + 1}", timeout=WAIT_SECONDS) as client:
            client.put("shop/remind_after", "0")
            wait_for("the web server", lambda: ask(port, "GET", "/customers/ada"))
            self.assertEqual(ask(port, "POST", "/customers/ada/orders", "cents=5")[0], 201)
            wait_for("the reminder", letters)
            self.assertEqual(ask(port, "POST", "/orders/1/payment")[0], 200)
            wait_for("the receipt", lambda: letters() == ["Reminder", "Receipt"])
            names = {"shop.jobs.report", "celery/shop/cancel-unpaid"}
            wait_for(
                "both schedules", lambda: names <= {it["name"] for it in client.all_schedules()}
            )
        self.assertEqual(shop.stop(), 0)
        self.assertNotIn("Traceback", shop.output)
