"""Starts the programs of the shop, and sends requests to it."""

import json
import os
import signal
import subprocess
import sys
import time
from contextlib import suppress
from http.client import HTTPConnection

from contrib import ROOT, SOURCE
from tests.support.patience import WAIT_SECONDS

SHOP = ROOT / "examples" / "shop"


def environment(directory, **variables):
    """Return variables that lead to no cluster, database or broker of the developer."""
    foreign = ("URING_", "CELERY_", "DJANGO_", "PG")
    return {
        **{name: value for name, value in os.environ.items() if not name.startswith(foreign)},
        "PYTHONPATH": os.pathsep.join(map(str, (SOURCE, ROOT, SHOP))),
        "PYTHONUNBUFFERED": "1",
        "SHOP_DATA": str(directory),
        "URING_UP_DIR": str(directory / "up"),
        **variables,
    }


def python(*arguments):
    return [sys.executable, *map(str, arguments)]


class Program:
    """A process with its children; its output is appended to ``log``."""

    def __init__(self, command, variables, log):
        self._command, self._variables, self.log = command, variables, log
        self.start()

    def start(self):
        with self.log.open("ab") as output:
            self.process = subprocess.Popen(
                self._command,
                env=self._variables,
                cwd=self.log.parent,
                stdout=output,
                stderr=output,
                start_new_session=True,
            )

    def stop(self):
        """Return the exit code after SIGTERM."""
        self.process.terminate()
        return self.process.wait(WAIT_SECONDS)

    def __enter__(self):
        return self

    def __exit__(self, *raised):
        with suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    @property
    def output(self):
        return self.log.read_text(errors="replace")


def ask(port, method, path, form=""):
    """Return the status and the JSON of an answer.  Raises OSError, HTTPException."""
    connection = HTTPConnection("127.0.0.1", port, timeout=WAIT_SECONDS)
    try:
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        connection.request(method, path, form, headers)
        answer = connection.getresponse()
        is_json = answer.getheader("Content-Type") == "application/json"
        return answer.status, json.load(answer) if is_json else None
    finally:
        connection.close()


def wait_for(what, check):
    """Return the first true result of ``check``, which may raise OSError until then."""
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        with suppress(OSError):
            if result := check():
                return result
        time.sleep(0.1)
    raise AssertionError(f"{what} has taken too long")
