"""Runs Python code in a new process, with the uring that is being tested."""

import os
import subprocess
import sys

from contrib import SOURCE
from tests.support.waiting import WAIT_SECONDS


def run(code: str, *words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-c", code, *words],
        env={**os.environ, "PYTHONPATH": str(SOURCE)},
        capture_output=True,
        text=True,
        timeout=WAIT_SECONDS,
        check=False,
    )
