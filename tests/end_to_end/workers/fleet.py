"""One worker of each kind, each in a set of its own, beside a real node."""

import os
import re
import shutil
import subprocess
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple
from unittest import SkipTest

from tests.end_to_end.workers.worker import journaled
from tests.support.nodes import running_nodes
from tests.support.programs import Program, environment, find_node, python, stop_all
from tests.support.waiting import WAIT_SECONDS, TimedOut, wait_until
from uring.client.sync import Client
from uring.errors import UringError

HERE = Path(__file__).absolute().parent
ITEMS = ("a", "d")
"""They are in different partitions."""
GRACE_SECONDS = 1
PATIENT_TTL = 300
"""For an event in which no lease should expire."""


def _python(kind, ttl):
    return python(HERE / "worker.py", kind, ttl, GRACE_SECONDS)


def _javascript(kind, ttl):
    return [find_node(), HERE / "worker.js", kind, str(ttl), str(GRACE_SECONDS)]


def _command(kind, ttl):
    options = "--count=2", "--worker=subject", f"--ttl={ttl}s", f"--grace={GRACE_SECONDS}s"
    words = "work", "items", kind, *options, "--kill-after=1h", "--", "sh", HERE / "work.sh"
    return python("-m", "uring", *words)


KINDS = {
    "blocking": _python,
    "asyncio": _python,
    "twisted": _python,
    "javascript": _javascript,
    "command": _command,
}


class Tenure(NamedTuple):
    """One run of an item's work."""

    kind: str
    item: str
    token: int
    pid: int


class Fleet:
    """The workers under test are the *subjects*.  Their *rival* runs in this process."""

    def __init__(self, directory, stack, *node_options):
        self.directory, self._stack = directory, stack
        (self.node,) = stack.enter_context(running_nodes(directory, 1, *node_options))
        self.client = stack.enter_context(Client(self.node.address))
        self.token = None
        """The administrator's, once the cluster has tokens."""
        self.subjects = {}
        self._journal = directory / "journal"
        self._journal.touch()

    def require_tokens(self):
        self.token = self.client.add_token("admin")["token"]
        self.client = self._stack.enter_context(Client(self.node.address, token=self.token))

    def _environment(self, **variables):
        return environment(self.directory, URING_ENDPOINTS=self.node.address, **variables)

    def add_items(self):
        for kind in KINDS:
            for item in ITEMS:
                self.client.assignments(kind).add(item)

    def start(self, ttl=PATIENT_TTL, **variables):
        options = {"env": self._environment(**variables), "cwd": self.directory}
        for kind, command in KINDS.items():
            with suppress(SkipTest):  # without Node.js
                program = Program(command(kind, ttl), self.directory / f"{kind}.log", **options)
                self.subjects[kind] = self._stack.enter_context(program)

    @contextmanager
    def rival(self):
        def work(kind, item):
            with journaled(self.directory, kind, item):
                item.wait_lost()

        with Client(self.node.address, token=self.token) as client:
            for kind in self.subjects:
                worker = client.assignments(kind, ttl=PATIENT_TTL)
                worker.start(partial(work, kind))
            yield

    def terminate(self):
        """Return each subject's exit code."""
        return dict(zip(self.subjects, stop_all(self.subjects.values()), strict=True))

    def kill(self):
        """Kill the subjects.  A command outlives its worker, and notes its own stop."""
        pids = {each.pid for each in self.subjects.values()}
        with self._journal.open("a") as journal:
            for tenure in self.running():
                if tenure.pid in pids:
                    print("stop", *tenure, file=journal)
        for each in self.subjects.values():
            each.kill()

    def restart_node(self, meanwhile):
        self.node.kill()
        meanwhile()
        self.node.start()
        wait_until(lambda: self.client.put("probe", "1") or True, "the node", ignoring=UringError)

    def save_disk(self):
        self.restart_node(lambda: shutil.copytree(self.node.server.data_dir, self._snapshot))

    def restore_disk(self):
        def swap():
            shutil.rmtree(self.node.server.data_dir)
            self._snapshot.rename(self.node.server.data_dir)

        self.restart_node(swap)

    @property
    def _snapshot(self):
        return self.directory / "snapshot"

    # -- observations ----------------------------------------------------------------------------

    def entries(self):
        lines = re.findall(r"(\w+) (\w+) (\w+) (\d+) (\d+)\n", self._journal.read_text())
        return [
            (verb, Tenure(kind, item, int(token), int(pid)))
            for verb, kind, item, token, pid in lines
        ]

    def running(self):
        """Return the tenures that have not stopped.  Fails if an item has ever had two."""
        owners = {}
        for verb, tenure in self.entries():
            previous = owners.pop((tenure.kind, tenure.item), None)
            if verb == "start":
                assert previous is None, f"{tenure} has started beside {previous}"
                owners[tenure.kind, tenure.item] = tenure
        return list(owners.values())

    def until_each(self, condition, what):
        """Wait until ``condition(kind)`` holds for all subjects at the same time."""
        late = []

        def holds():
            late[:] = [kind for kind in self.subjects if not condition(kind)]
            return not late

        try:
            wait_until(holds, what, interval=0.2)
        except TimedOut as error:
            logs = (f"The log of {kind}:\n{self.subjects[kind].output[-2000:]}" for kind in late)
            raise TimedOut("\n".join([str(error), *logs])) from None

    def until_shared(self, *, subject, rival):
        """Wait until each subject and its rival run these numbers of items."""

        def is_shared(kind):
            pids = [each.pid for each in self.running() if each.kind == kind]
            return (len(pids), pids.count(os.getpid())) == (subject + rival, rival)

        self.until_each(is_shared, f"{subject} items on the subject, and {rival} on its rival")

    def until_logged(self, pattern):
        self.until_each(lambda kind: re.search(pattern, self.subjects[kind].output), pattern)

    def doctor(self):
        """Return the findings.  A healthy cluster has none."""
        variables = self._environment(**({"URING_TOKEN": self.token} if self.token else {}))
        command = python("-m", "uring", "doctor", "--text")
        done = subprocess.run(
            command, env=variables, capture_output=True, text=True, timeout=WAIT_SECONDS
        )
        return done.stdout if done.returncode else ""

    def until_diagnosed(self, pattern):
        """Wait until the doctor's report matches ``pattern`` for each subject's ``KIND``."""

        def has_all():
            report = self.doctor()
            found = (re.search(pattern.replace("KIND", kind), report) for kind in self.subjects)
            if not all(found):
                raise LookupError(report)
            return True

        wait_until(has_all, pattern, ignoring=LookupError, interval=1)
