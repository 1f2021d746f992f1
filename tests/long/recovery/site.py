"""One node, PostgreSQL and the application's processes, and what an operator sees of them."""

import json
import os
import re
import shutil
import subprocess
from contextlib import contextmanager, suppress

from contrib import ROOT
from tests.long.deployment import Deployment
from tests.long.outbox import ITEMS
from tests.long.recovery import LISTS, TIMERS
from tests.long.runner import none_of
from tests.support.etcd import running_etcd, wait_until_healthy
from tests.support.nodes import running_nodes
from tests.support.older_release import older_source
from tests.support.programs import killed, python
from tests.support.tcp_proxy import TcpProxy
from tests.support.waiting import WAIT_SECONDS, TimedOut, wait_until

PROMISED_SECONDS = 30
ALARM = re.compile(r"the (cluster|database) went back in time")


class Site(Deployment):
    """The application reaches ``postgres``, the current primary, through ``proxy``."""

    def __init__(self, directory, node, data_dir, framework):
        super().__init__(directory, [node])
        self.node = node
        self.data_dir = data_dir
        self.framework = framework
        self.workers = []
        self.webs = []

    def create_database(self):
        # An automatic ANALYZE would look like a write of the application.
        self.postgres = self.start_postgres("autovacuum=off", "wal_keep_size=256")
        self.proxy = self.enter_context(TcpProxy(self.postgres.port))
        os.environ["PGPORT"] = str(self.proxy.port)
        self.run("migrate")

    def _command(self, role):
        return python("-m", "tests.long.recovery.program", self.framework, role)

    def run(self, role, **variables):
        """Run a role of the program to its end, and return the output."""
        environment = os.environ | variables
        return subprocess.check_output(self._command(role), env=environment, timeout=WAIT_SECONDS)

    def start_role(self, name, role, **variables):
        return self.start(name, self._command(role), env=os.environ | variables)

    def path_of_release(self):
        """Return the PYTHONPATH with which the program runs on the latest release."""
        return f"{older_source()}{os.pathsep}{ROOT}"

    def start_application(self, name="", **variables):
        """Start a worker and a web process, and wait until they are at work."""
        worker = self.start_role(f"{name}worker", "worker", **variables)
        self.workers.append(worker)
        self.webs.append(self.start_role(f"{name}web", "web", **variables))
        wait_until(lambda: "notices:" in worker.output, "the worker's start")
        self.wait_for_load()

    def wait_for_load(self, transactions=40):
        goal = self.postgres.count("transactions") + transactions
        wait_until(lambda: self.postgres.count("transactions") >= goal, "the load", interval=0.3)

    def stop_load(self):
        while self.webs:
            self.webs.pop().kill()

    def uring(self, *arguments, check=True):
        command = python("-m", "uring", *arguments)
        return subprocess.run(
            command, stdout=subprocess.PIPE, check=check, timeout=WAIT_SECONDS
        ).stdout

    @contextmanager
    def node_emptied(self):
        with killed(self.node):
            shutil.rmtree(self.data_dir)
            yield
        wait_until_healthy([self.node])

    def promote(self, standby):
        standby.promote()
        self.postgres = standby
        self.proxy.target = standby.port

    def repair(self, role="repair", **variables):
        """Return the names in each list of the report, and what the call has cost."""
        return json.loads(self.run(role, **variables))

    def lines(self, start):
        """Return for each worker the lines of its output that begin with ``start``."""
        outputs = [each.output.splitlines() for each in self.workers]
        return [[line for line in lines if line.startswith(start)] for lines in outputs]

    def in_log(self):
        """Return the stores that logged errors have named so far."""
        return stores_in(self.lines("ERROR"))

    def in_health(self):
        return stores_in([lines[-1:] for lines in self.lines("notices:")])

    def in_doctor(self):
        findings = json.loads(self.uring("--json", "doctor", check=False))["findings"]
        return stores_in([f"{each['subject']} {each['text']}" for each in findings])

    def alarm_places(self):
        """Return for each place a function, which returns the stores that are named there."""
        places = {"log": self.in_log, "health": self.in_health}
        # The doctor cannot connect to etcd.
        is_etcd = self.node.address.startswith("etcd:")
        return places if is_etcd else places | {"doctor": self.in_doctor}

    def stored(self):
        """Return the timers and items in the cluster, in the form of :meth:`differences`."""
        timers = {f"timers|{it.name}|{it.data}" for it in self.client.timers(TIMERS).list()}
        return timers | {
            f"items|{it.name}|{it.data}" for it in self.client.assignments(ITEMS).list()
        }

    def differences(self):
        """Return "table|name|token" for what only one store has, without using ``reconcile``."""
        rows = self.postgres.rows(
            "SELECT 'timers', name, token FROM timers WHERE token IS NOT NULL UNION ALL "
            "SELECT 'items', name, token FROM items WHERE token IS NOT NULL"
        )
        return sorted(self.stored().symmetric_difference(rows))

    def check_agreement(self):
        """Stop the load, and check that the stores agree and that the jobs run."""
        exited = [each.log.name for each in self.workers + self.webs if each.has_exited]
        yield none_of("processes that have exited", exited)
        self.stop_load()
        due = "timers WHERE token IS NOT NULL AND due < now() + interval '1 hour'"
        yield "all timers that are due have run", soon(lambda: not self.postgres.count(due))
        soon(lambda: not self.postgres.count("uring_outbox") and not self.differences())
        yield none_of("timers and items that differ from the tables", self.differences())
        [step] = self.postgres.rows("SELECT step FROM chain")
        is_running = soon(lambda: self.postgres.count(f"chain WHERE step > {step} + 2"))
        yield "the job that sets its own next timer runs", is_running


def summary(report):
    return {kind: len(report[kind]) for kind in LISTS}


def stores_in(output):
    return set(ALARM.findall(str(output)))


def soon(condition):
    """Return whether ``condition()`` becomes true within the promised time."""
    with suppress(TimedOut):
        return bool(wait_until(condition, seconds=PROMISED_SECONDS, interval=0.5))
    return False


@contextmanager
def running_site(directory, framework, *, on_etcd):
    with (running_etcd if on_etcd else running_nodes)(directory, 1) as [node]:
        if on_etcd:
            node.address = f"etcd://{node.endpoint}"
        data_dir = node.data_dir if on_etcd else node.server.data_dir
        with Site(directory, node, data_dir, framework) as site:
            site.create_database()
            yield site
