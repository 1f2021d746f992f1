"""Runs the cases in processes of their own, because the SDKs patch many libraries for good."""

import signal
from pathlib import Path

from tests.integrations.django.manage import ProjectTestCase
from tests.selection import slow
from uring.testing.node import fresh_node

CASES = "tests.integrations.tracing.cases"
STUCK_JOB = """
import sys, time, sentry_sdk
from sentry_sdk.transport import Transport
from uring.client.jobs import execution
from uring.client.jobs.timers.attempts.release import OwnRelease
from uring.client.sync import Client
from uring.integrations.sentry import instrument

class Buffered(Transport):
    events = []
    def capture_envelope(self, envelope):
        self.events.extend(filter(None, [envelope.get_event()]))
    def flush(self, timeout, callback=None):
        print("sent:", [it["exception"]["values"][-1]["type"] for it in self.events], flush=True)

sentry_sdk.init("http://key@127.0.0.1/1", transport=Buffered)
execution.RECORD_SECONDS = 10  # on a busy machine, the witness must not kill the process first
if sys.argv[2] == "unrecorded":
    OwnRelease.queue = lambda self: None
client = Client(sys.argv[1])
instrument(client)
client.timers("a").set("a", after=0)
client.timers("a").run(lambda run: time.sleep(60), time_limit=0.1, on_stuck="kill")
"""
IMPORTED_SDKS = """
import sys
import uring.integrations.celery, uring.integrations.sqlalchemy
print("imported:", sorted({"sentry_sdk", "opentelemetry"} & sys.modules.keys()))
"""


@slow
class SdkTests(ProjectTestCase):
    def test_jobs_are_traced(self):
        self.manage(f"{CASES}_jobs", module="twisted.trial")

    def test_outbox_and_delayed_tasks_are_traced(self):
        self.manage(f"{CASES}_integrations", module="twisted.trial")

    def run_stuck_job(self, failure):
        node = self.enterContext(fresh_node())
        Path(self.environment["DIRECTORY"], "stuck.py").write_text(STUCK_JOB, "utf-8")
        return self.manage(node.endpoint, failure, module="stuck", code=-signal.SIGKILL)

    def test_event_is_sent_before_a_stuck_job_kills_its_process(self):
        self.assertIn("sent: ['TimeoutError']", self.run_stuck_job(failure="recorded"))

    def test_event_is_sent_although_the_cluster_does_not_record_the_failure_in_time(self):
        self.assertIn("sent: ['TimeoutError']", self.run_stuck_job(failure="unrecorded"))

    def test_only_the_listed_sdks_are_imported(self):
        self.assertIn("imported: []", self.manage("check", jobs=IMPORTED_SDKS))
        self.settings["URING"]["INSTRUMENT"] = ["sentry"]
        self.assertIn("imported: ['sentry_sdk']", self.manage("check", jobs=IMPORTED_SDKS))

    def test_wrong_setting_is_explained(self):
        for value, advice in (["datadog"], "use 'sentry' or"), ("sentry", "must be a list"):
            self.settings["URING"]["INSTRUMENT"] = value
            self.assertIn(advice, self.manage("check", code=1))

    def test_missing_sdk_is_explained(self):
        Path(self.environment["DIRECTORY"], "sentry_sdk.py").write_text("raise ImportError")
        self.settings["URING"]["INSTRUMENT"] = ["sentry"]
        self.assertIn("install the extra 'sentry'", self.manage("check", code=1))
