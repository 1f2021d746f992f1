"""Runs the commands of Django for the project of the tests."""

import json
import os
import subprocess
import sys
import tempfile
import time
from threading import Timer

from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT, SOURCE
from contrib.cluster import free_ports
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS, TimedOut

PROJECT = "tests.integrations.django.project"


class ProjectTestCase(SynchronousTestCase):
    def setUp(self):
        inherited = {name: value for name, value in os.environ.items() if "URING" not in name}
        self.environment = inherited | {
            "DIRECTORY": self.enterContext(tempfile.TemporaryDirectory(prefix="uring-django-")),
            "DJANGO_SETTINGS_MODULE": f"{PROJECT}.settings",
            "PYTHONPATH": f"{SOURCE}{os.pathsep}{ROOT}",
        }
        self.settings = {"URING": {"ENDPOINTS": [f"127.0.0.1:{free_ports(1)[0]}"]}}

    def start(self, *arguments, module="django", jobs=""):
        process = subprocess.Popen(
            [sys.executable, "-m", module, *arguments],
            env=self.environment | {"SETTINGS": json.dumps(self.settings), "JOBS": jobs},
            cwd=self.environment["DIRECTORY"],
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        )
        self.enterContext(process)
        self.addCleanup(process.kill)
        return process

    def finish(self, process, code=0):
        """Return the output of a process, which must end with ``code``."""
        output, _ = process.communicate(timeout=TEST_SECONDS)
        self.assertEqual(process.returncode, code, output)
        return output

    def manage(self, *arguments, code=0, **options):
        return self.finish(self.start(*arguments, **options), code)


def read_until(process, text):
    """Return the first line of the process's output that contains ``text``."""
    lines = []
    deadline = time.monotonic() + WAIT_SECONDS
    timeout = Timer(WAIT_SECONDS, process.kill)
    timeout.start()
    try:
        for line in process.stdout:
            if text in line:
                return line
            lines.append(line)
    finally:
        timeout.cancel()
    error = TimedOut if time.monotonic() >= deadline else AssertionError
    raise error(f"no {text!r} in {''.join(lines)}")
