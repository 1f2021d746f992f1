"""A full cluster gives up no job, and recovers without an operator."""

import os
import time
from collections import Counter
from threading import Event
from urllib.request import ProxyHandler, build_opener

from tests.long.runner import none_of
from tests.support.nodes import running_nodes
from tests.support.waiting import wait_until
from uring.client.sync import Client
from uring.errors import DiskFull

QUOTA_MB = 4
OPTIONS = f"--quota-mb={QUOTA_MB}", "--snapshot-bytes=400000"
WARNING_SHARE = 0.8
CLEAR_SECONDS = 120
OTHERS = [f"{kind}/{number}" for kind in ("renew", "healthy", "write") for number in range(5)]


class Application:
    """Mails fail during the outage.  The other jobs have no retry to lose."""

    def __init__(self, client, send_mail):
        self.mails = client.timers("mail")
        self.others = client.timers("others")
        self.is_repaired = Event()
        self.attempts = Counter()
        self.successes = Counter()
        self._client = client
        self._send_mail = send_mail

    def add_mails(self):
        """Set a few large timers, and return whether the cluster has refused them."""
        texts = [os.urandom(20_000).hex() for _ in range(10)]
        try:
            self.mails.set_many({each[:16]: {"after": 0, "data": each} for each in texts})
        except DiskFull:
            return True
        return False

    def start(self):
        self.mails.start(self._mail, retries=1000, backoff=(2, 4), concurrency=8)
        self.others.start(self._other, retries=0, concurrency=4)

    def _mail(self, run):
        self.attempts[run.timer] += 1
        if not self.is_repaired.is_set():
            self._send_mail()
        self.successes[run.timer] += 1

    def _other(self, run):
        self.attempts[run.timer] += 1
        if run.timer.startswith("renew"):
            self.others.set(run.timer, after=1)
        elif run.timer.startswith("write"):
            self._client.put(run.timer, "done")
        self.successes[run.timer] += 1


def usage(node):
    """Return the share of its quota that a node uses, as the alert computes it."""
    url = f"http://{node.address}/metrics"
    with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
        line = next(each for each in response if each.startswith(b"uring_data_bytes "))
    return float(line.split()[1]) / (QUOTA_MB << 20)


def checks(directory, send_mail):
    with (
        running_nodes(directory, 3, *OPTIONS) as nodes,
        Client(*[each.address for each in nodes], timeout=60) as client,
    ):
        application = Application(client, send_mail)
        application.others.set_many({name: {"after": 0} for name in OTHERS})
        wait_until(application.add_mails, "a full cluster", interval=0.3)
        mails = [each.name for each in application.mails.list()]
        application.start()
        yield from _during_outage(application, nodes, mails)
        application.is_repaired.set()
        yield from _after_outage(application, nodes, mails)


def _during_outage(application, nodes, mails):
    successes = application.successes
    wait_until(lambda: all(application.attempts[it] >= 3 for it in mails), "three failures each")
    least = min(map(usage, nodes))
    yield f"{len(mails)} failing timers use {least:.0%} of the quota", least > 1
    goals = {"renew": 2, "healthy": 1, "write": 0}
    stalled = [name for name in OTHERS if successes[name] < goals[name.partition("/")[0]]]
    yield none_of("jobs that stand still in the full cluster", stalled)
    yield none_of("timers given up in the outage", application.others.list(state="given_up"))


def _after_outage(application, nodes, mails):
    began = time.monotonic()
    wait_until(lambda: not application.mails.list(limit=1), "the backlog", interval=1)
    yield none_of("unsent mails", [name for name in mails if not application.successes[name]])
    wait_until(lambda: max(map(usage, nodes)) < WARNING_SHARE, "the warning", 600, interval=1)
    seconds = time.monotonic() - began
    yield f"the warning clears on every node after {seconds:.0f} s", seconds <= CLEAR_SECONDS
    wait_until(lambda: all(application.successes[it] for it in OTHERS), "the postponed jobs")
    yield none_of("timers given up", application.others.list(state="given_up"))
    yield "new timers are accepted", not application.add_mails()
