"""Starts application_program.py."""

import json
import subprocess
from pathlib import Path

from tests.support.programs import environment_for

PROGRAM = Path(__file__).with_name("application_program.py")
TIMEOUT_SECONDS = 90


def run(python, action, database, endpoint, days_behind=0):
    """Return the program's report, or None if it prints none."""
    result = subprocess.run(
        [python, "-P", str(PROGRAM), action, database, str(days_behind), endpoint],
        env=environment_for(python),
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
    )
    if result.returncode:
        raise RuntimeError(f"the application's step {action!r} has failed:\n{result.stderr}")
    return json.loads(result.stdout or "null")
