"""Finds programs, runs them in the background, and kills and pauses them."""

import os
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path
from unittest import SkipTest

import psutil

from contrib import ROOT, SOURCE
from tests.support.waiting import WAIT_SECONDS

NODE_MAJOR = 26


def find(program):
    """Return the path of a program.  Raises SkipTest if it is not installed.

    A variable with its name, such as ``ETCD`` or ``KUBE_APISERVER``, overrides it.
    """
    variable = program.upper().replace("-", "_")
    if found := os.environ.get(variable) or shutil.which(program):
        return found
    raise SkipTest(f"{program} is missing: install it, or set {variable} to its path")


def python(*arguments):
    return [sys.executable, *map(str, arguments)]


def environment(directory, **variables):
    """Return variables that lead to no cluster, database or broker of the developer."""
    foreign = ("URING_", "CELERY_", "DJANGO_", "PG", "DATABASE_URL")
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith(foreign)},
        "PYTHONPATH": f"{SOURCE}{os.pathsep}{ROOT}",
        "PYTHONUNBUFFERED": "1",
        "URING_UP_DIR": f"{directory}/up",
        **variables,
    }


def environment_for(python):
    """Return the variables for an interpreter.  A release must not import this checkout."""
    variables = dict(os.environ)
    if str(python) != sys.executable:
        variables.pop("PYTHONPATH", None)
    return variables


def children(pid):
    """Return the processes that the main thread of a process has started.  Raises OSError."""
    return [int(each) for each in Path(f"/proc/{pid}/task/{pid}/children").read_text().split()]


def is_alive(pid):
    """Return whether a process exists, and is not a zombie."""
    try:
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


@contextmanager
def paused(*pids):
    for pid in pids:
        os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        for pid in pids:
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGCONT)


@contextmanager
def killed(*programs):
    """Kill programs or nodes, and start them again after the block."""
    for each in programs:
        each.kill()
    yield
    for each in programs:
        each.start()


class Program:
    """A process whose output is appended to the file ``log``.  ``options`` are Popen's.

    As a context manager, it is started and killed.  With ``start_new_session=True``, its children
    are killed, too.
    """

    def __init__(self, command, log, **options):
        self.command, self.log, self._options = command, log, options
        self.process = None

    @property
    def pid(self):
        return self.process.pid

    @property
    def output(self):
        return self.log.read_text(errors="replace")

    @property
    def has_exited(self):
        return self.process.poll() is not None

    def start(self):
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log, **self._options)

    def send_signal(self, number):
        self.process.send_signal(number)

    def stop(self):
        """Return the exit code after SIGTERM."""
        return stop_all([self])[0]

    def kill(self):
        if self.process is None:
            return
        if self._options.get("start_new_session"):
            with suppress(ProcessLookupError):
                os.killpg(self.pid, signal.SIGKILL)
        self.process.kill()
        self.process.communicate()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *raised):
        self.kill()


def stop_all(programs, seconds=WAIT_SECONDS):
    """Send SIGTERM to all programs at the same time, and return their exit codes."""
    for each in programs:
        each.process.terminate()
    return [each.process.wait(seconds) for each in programs]


def find_node():
    node = find("node")
    version = subprocess.check_output([node, "--version"], text=True).strip()
    if int(version[1:].split(".")[0]) < NODE_MAJOR:
        raise SkipTest(f"the example needs Node.js {NODE_MAJOR}, but this is {version}")
    return node
