"""What the tests and the application must agree on."""

import json
import os
from pathlib import Path
from types import SimpleNamespace

VARIABLE = "CONTRACT_CONFIGURATION"
POOL_SIZE = 4
TENANT = "acme"
"""In a setup with tenants, every request belongs to this one."""
HANDLERS = {
    "atomic": {"atomic": True, "concurrency": POOL_SIZE},
    "retried": {"atomic": True, "retries": 2, "backoff": (0.05, 0.05)},
    "serial": {"atomic": True, "concurrency": 1},
    "ending": {"atomic": True, "max_attempts": 1, "shutdown_timeout": 0.5},
    "plain": {"atomic": False},
}
"""The timer sets that have a handler, and its options.  The handler executes the timer's data."""
WITH_CALLBACK = "ending"
"""This timer set has an ``on_give_up`` callback."""
EXPECTED = "expected"
"""This timer set should have a timer for each of the application's rows with this prefix."""
SCHEDULE = "report"
NEVER = "0 0 29 2 *"
"""The schedule's expression.  The tests trigger its runs."""
ITEMS = "accounts"
PARTITIONS = 4
BEAT_TTL_SECONDS = 2


def load():
    values = json.loads(os.environ[VARIABLE])
    return SimpleNamespace(**values | {"directory": Path(values["directory"])})
