"""The file with the results of a run, which has one line of JSON for each test.

``python -m tests.runner.results FILE`` prints its totals.  ``.ci/run`` loads this module before
anything is installed, so it may import only the standard library.
"""

import json
import sys
from collections import Counter, defaultdict
from dataclasses import asdict, dataclass
from pathlib import Path

VARIABLE = "TEST_RESULTS"
"""Names the file."""
PASSED = "passed"
FAILED = "failed"
SKIPPED = "skipped"


@dataclass
class Result:
    name: str
    outcome: str
    details: str = ""
    """The tracebacks, or the reason for skipping the test."""
    timed_out: bool = False
    """Whether the test has failed only because a wait timed out."""
    used_process: bool = False
    seconds: float = 0
    cpu_seconds: float = 0
    """Includes imports, the test's processes, and the shared servers that it uses."""
    own_cpu_seconds: float | None = None
    """Without loading the test.  None if it has imported a library or started a shared server."""


def write(path, results):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text("".join(json.dumps(asdict(each)) + "\n" for each in results))


def read(path):
    """Return the results.  There are none if the run has crashed."""
    lines = Path(path).read_text().splitlines() if Path(path).exists() else []
    return [Result(**json.loads(line)) for line in lines]


def totals(results):
    counts = Counter(each.outcome for each in results)
    return ", ".join(f"{counts[outcome]} {outcome}" for outcome in (PASSED, FAILED, SKIPPED))


def module_table(results):
    """Return a heading and a line for each test module, with the most CPU time first."""
    modules = defaultdict(list)
    for each in results:
        modules[each.name.rsplit(".", 2)[0]].append(each)
    rows = [
        (sum(it.cpu_seconds for it in tests), sum(it.seconds for it in tests), len(tests), name)
        for name, tests in modules.items()
    ]
    return [
        "  CPU s  wall s  tests  module",
        *("{:7.1f} {:7.1f} {:6}  {}".format(*row) for row in sorted(rows, reverse=True)),
    ]


if __name__ == "__main__":
    print(totals(read(sys.argv[1])))
